// Lists as server-side tables: the columns of `kubectl get`, for any kind.
import { formatPath, read } from './request.js';

const accept = 'application/json;as=Table;g=meta.k8s.io;v=v1';
const chunkRows = 1000;

/**
 * Returns a continue token that goes on at the same key in the newest state, as those do that
 * come with 410 Gone. The token as it came would show a later page as it was, for good.
 */
function renewToken(token) {
  try {
    const fields = JSON.parse(atob(token.replaceAll('-', '+').replaceAll('_', '/')));
    if (fields.v !== 'meta.k8s.io/v1') return token;
    const text = btoa(JSON.stringify({ ...fields, rv: -1 }));
    return text.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
  } catch {
    return token; // none, or that of another server
  }
}

/** Reads one chunk. Its rows are {cells, by: cells by column name, meta}; meta is missing with includeObject None. */
async function readChunk({ kind, namespace, selectors }, query, signal) {
  const table = await read(formatPath(kind, namespace), { query: { ...selectors, ...query }, accept, signal });
  const columns = table.columnDefinitions ?? [];
  const rows = (table.rows ?? []).map(({ cells, object }) => ({
    cells,
    by: Object.fromEntries(columns.map((column, i) => [column.name, cells[i]])),
    meta: object?.metadata,
  }));
  const { continue: next, remainingItemCount: remaining, resourceVersion } = table.metadata;
  return { columns, rows, next, remaining, resourceVersion };
}

/**
 * Reads one page of a list {kind, namespace, selectors}; from is the next of the page before.
 * A list that fits on its page comes with a watch. The API cannot watch a part of a longer one.
 */
export async function readPage(list, { limit, from }, signal) {
  const page = await readChunk(list, { limit, continue: renewToken(from) }, signal);
  if (!from && !page.next && list.kind.verbs.includes('watch')) {
    page.watch = {
      path: formatPath(list.kind, list.namespace),
      query: { ...list.selectors, resourceVersion: page.resourceVersion },
    };
  }
  return page;
}

/**
 * Goes through a whole list and returns up to limit rows that are wanted; more says that it stopped there.
 * It reads cells alone, a tenth of the bytes, and metadata only of chunks with such rows.
 * visit sees every row, take every one that is returned. A cache (a Map) spares a second scan its requests.
 */
export async function scanTable(list, { wanted, limit = Infinity, visit, take, cache }, signal) {
  const readCached = async (query) => {
    const key = JSON.stringify([list.kind.id, list.namespace, query]);
    const chunk = cache?.get(key) ?? (await readChunk(list, { limit: chunkRows, ...query }, signal));
    cache?.set(key, chunk);
    return chunk;
  };
  const found = { rows: [], scanned: 0 };
  for (let from = ''; ;) {
    let chunk = await readCached({ continue: from, includeObject: 'None' });
    if (chunk.rows.some(wanted)) chunk = await readCached({ continue: from });
    found.columns = chunk.columns;
    for (const row of chunk.rows) {
      visit?.(row);
      if (!wanted(row)) continue;
      if (found.rows.length >= limit) return { ...found, more: true };
      take?.(row);
      found.rows.push(row);
    }
    found.scanned += chunk.rows.length;
    if (!(from = chunk.next)) return found;
  }
}
