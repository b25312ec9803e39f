// The table of any kind. It shows one page, so neither the document nor the requests grow with the list.
import { useRef, useState } from 'preact/hooks';
import { formatRowKey, readRowFigures } from '../api/figures.js';
import { useLive } from '../api/live.js';
import { readPage, scanTable } from '../api/tables.js';
import { formatBytes, formatCores, formatPlural, matchWords } from '../decide/format.js';
import { hasFigures } from '../decide/queries.js';
import { linkToObject } from '../router.js';
import { Empty, Failure, Loading, Status, Table } from './basics.jsx';
import { Sparkline } from './figures.jsx';

function Cell({ column, value }) {
  const text = typeof value === 'object' && value ? JSON.stringify(value) : String(value ?? '');
  const [, ready, wanted] = (column === 'Ready' && text.match(/^(\d+)\/(\d+)$/)) || [];
  if (text === '' || text === '<none>') return <span class="muted">–</span>;
  if (column === 'Status' || column === 'Phase') return <Status text={text} />;
  if (wanted)
    return (
      <span class="ready">
        <meter aria-hidden="true" class={ready === wanted ? 'good' : 'busy'} max={wanted} value={ready} />
        <span>{text}</span>
      </span>
    );
  return text.length > 60 ? <span title={text}>{text.slice(0, 60)}…</span> : text;
}

function Rows({ list, page: { columns, rows, watch }, wide }) {
  const { kind, namespace } = list;
  const names = [...new Set(rows.map((row) => row.meta.name))];
  const isWhole = Boolean(watch);
  const figures = useLive(
    (signal) => hasFigures(kind.id) && readRowFigures(list, { names, isWhole }, signal),
    [names, isWhole],
    15_000,
  ).value;
  const shown = columns.filter((c) => c.name !== 'Name' && (wide || !c.priority || (kind.id === 'pods' && c.name === 'Node')));
  const withNamespace = kind.namespaced && !namespace;
  const heads = ['Name', withNamespace && 'Namespace', ...shown.map((c) => c.name), ...(figures?.size ? ['CPU', 'Memory'] : [])];
  return (
    <Table label={formatPlural(kind)} heads={heads.filter(Boolean)}>
      {rows.map(({ meta, by }) => {
        const { cpu, memory, curve } = (figures && figures.get(formatRowKey(meta))) || {};
        return (
          <tr key={formatRowKey(meta)}>
            <th scope="row">
              <a href={linkToObject(kind, meta)}>{meta.name}</a>
            </th>
            {withNamespace && <td>{meta.namespace}</td>}
            {shown.map((c) => (
              <td>
                <Cell column={c.name} value={by[c.name]} />
              </td>
            ))}
            {figures?.size > 0 && (
              <>
                <td>
                  <span class="cores">{cpu == null ? '–' : formatCores(cpu)}</span>
                  {curve && <Sparkline values={curve} />}
                </td>
                <td>{memory == null ? '–' : formatBytes(memory)}</td>
              </>
            )}
          </tr>
        );
      })}
    </Table>
  );
}

function Pager({ page, before, onBack, onNext }) {
  const last = before + page.rows.length;
  const total = page.next ? page.remaining && last + page.remaining : last;
  const format = (n) => n.toLocaleString('en');
  return (
    <div class="pager">
      <span role="status">
        {format(before + 1)}–{format(last)} of {total ? format(total) : 'more'}
      </span>
      <button class="button" disabled={!before} onClick={onBack}>
        Previous
      </button>
      <button class="button" disabled={!page.next} onClick={onNext}>
        Next
      </button>
    </div>
  );
}

/** Returns a function that gives scanTable its cache. Another filter takes over what was read; the same one reads anew. */
function useScanCache(list) {
  const last = useRef({});
  const id = JSON.stringify([list.kind.id, list.namespace, list.selectors]);
  return (filter) => {
    const isKept = filter && last.current.id === id && last.current.filter !== filter;
    last.current = { id, filter, cache: isKept ? last.current.cache : new Map() };
    return last.current.cache;
  };
}

/**
 * Shows a list {kind, namespace, selectors}. With a filter it shows the first rows, of all pages, that have its words.
 * A table that is polled holds no connection: browsers give a host six. frame puts what is shown into something else.
 */
export function ObjectTable({ list, filter, wide, limit = 100, polled, frame = (content) => content }) {
  const id = JSON.stringify([list.kind.id, list.namespace, list.selectors, filter]);
  const [paging, setPaging] = useState({});
  const tokens = paging.id === id ? paging.tokens : []; // one for each page before this one
  const takeCache = useScanCache(list);
  const load = async (signal) => {
    const [matches, cache] = [matchWords(filter ?? ''), takeCache(filter)];
    if (filter) return { page: await scanTable(list, { wanted: (row) => matches(row.cells.join(' ')), limit, cache }, signal) };
    const page = await readPage(list, { limit, from: tokens.at(-1) }, signal);
    return { page, watch: !polled && page.watch };
  };
  const { value: { page } = {}, error } = useLive(load, [id, tokens.at(-1)]);
  const turnTo = (tokens) => setPaging({ id, tokens });
  if (!page)
    return frame(error ? <Failure error={error} /> : <Loading>{filter ? 'Searching all pages…' : undefined}</Loading>, { error });
  const content = (
    <>
      <Failure error={error} />
      {page.rows.length ? (
        <Rows list={list} page={page} wide={wide} />
      ) : (
        <Empty>
          No {formatPlural(list.kind)} {filter ? 'match' : 'here'}.
        </Empty>
      )}
      {page.more && <p class="pager">Showing the first {limit} matches. Add words to narrow the filter.</p>}
      {(page.next || tokens.length > 0) && (
        <Pager
          page={page}
          before={tokens.length * limit}
          onBack={() => turnTo(tokens.slice(0, -1))}
          onNext={() => turnTo([...tokens, page.next])}
        />
      )}
    </>
  );
  return frame(content, { page });
}
