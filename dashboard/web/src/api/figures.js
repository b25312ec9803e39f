// CPU, memory and traffic: from the mesh's Prometheus API, else the present figures of metrics.k8s.io, else none.
import { parseQuantity } from '../decide/format.js';
import { formatQueries } from '../decide/queries.js';
import { formatPath, ifAbsent, requestJSON } from './request.js';

/** Returns the series of a query over the last seconds, as [{labels, times, values}]; a gap is null. */
async function queryRange(namespace, query, { seconds, points }, signal) {
  const step = Math.max(15, Math.round(seconds / points));
  const end = Math.floor(Date.now() / 1000);
  const times = Array.from({ length: Math.floor(seconds / step) + 1 }, (_, i) => end - i * step).reverse();
  const root = namespace ? `/prometheus/namespaces/${encodeURIComponent(namespace)}` : '';
  const { data } = await requestJSON(`${root}/api/v1/query_range`, { query: { query, start: times[0], end, step }, signal });
  return data.result.map(({ metric, values }) => {
    const known = new Map(values);
    return { labels: metric, times, values: times.map((t) => (known.has(t) ? Number(known.get(t)) : null)) };
  });
}

/** Returns the present usage of the pods or nodes of a list, as [{namespace, name, cpu, memory}]. */
async function readUsage({ kind, namespace, name, labelSelector }, signal) {
  const resource = kind.id === 'nodes' ? 'nodes' : 'pods';
  const path = formatPath(
    { group: 'metrics.k8s.io', version: 'v1beta1', resource, namespaced: resource === 'pods' },
    namespace,
    name,
  );
  const reply = await requestJSON(path, { query: { labelSelector }, signal }).catch(ifAbsent({ items: [] }));
  return (reply.items ?? [reply]).map((item) => {
    const sum = (what) => (item.containers ?? [item]).reduce((total, c) => total + parseQuantity(c.usage[what]), 0);
    return { namespace: item.metadata.namespace, name: item.metadata.name, cpu: sum('cpu'), memory: sum('memory') };
  });
}

/**
 * Returns the figures of a subject {kind, namespace, name, labelSelector}; without a name, the sum of the kind:
 * {history: {cpu, memory, received, sent}} with a series each, or {now: {cpu, memory}}, or {}.
 */
export async function readFigures(subject, seconds, signal) {
  const queries = formatQueries(subject.kind.id, subject.name ? [subject.name] : null, { seconds, apart: false });
  const ask = async ([what, query]) => [what, (await queryRange(subject.namespace, query, { seconds, points: 120 }, signal))[0]];
  const [first, ...others] = Object.entries(queries);
  const cpu = await ask(first).catch(ifAbsent(null));
  if (cpu) return { history: Object.fromEntries([cpu, ...(await Promise.all(others.map(ask)))]) };
  const isOwn = subject.kind.id === 'pods' || subject.kind.id === 'nodes';
  if (!isOwn && !subject.labelSelector) return {};
  const usage = await readUsage({ ...subject, name: isOwn && subject.name }, signal);
  const sum = (what) => usage.reduce((total, one) => total + one[what], 0);
  return usage.length ? { now: { cpu: sum('cpu'), memory: sum('memory') } } : {};
}

/** Returns the key of an object in the result of readRowFigures. */
export const formatRowKey = ({ namespace = '', name }) => `${namespace}/${name}`;

/** Returns {cpu, memory, curve} by formatRowKey for the named objects of a list; isWhole says that they are all of it. */
export async function readRowFigures({ kind, namespace, selectors }, { names, isWhole }, signal) {
  const range = { seconds: 900, points: 30 };
  const queries = formatQueries(kind.id, names, { ...range, apart: true });
  const scope = kind.namespaced ? namespace : '';
  const cpu = await queryRange(scope, queries.cpu, range, signal).catch(ifAbsent(null));
  if (!cpu) {
    // metrics.k8s.io has no pages, and selects no pods by their node.
    if (!isWhole || selectors?.fieldSelector || (kind.id !== 'pods' && kind.id !== 'nodes')) return new Map();
    return new Map((await readUsage({ kind, namespace, ...selectors }, signal)).map((one) => [formatRowKey(one), one]));
  }
  const keyOf = ({ labels }) => formatRowKey({ namespace: labels.namespace, name: labels.owner ?? labels.node });
  const figures = new Map(cpu.map((s) => [keyOf(s), { curve: s.values, cpu: s.values.at(-1) }]));
  for (const s of await queryRange(scope, queries.memory, { seconds: 0, points: 1 }, signal)) {
    figures.set(keyOf(s), { ...figures.get(keyOf(s)), memory: s.values.at(-1) });
  }
  return figures;
}
