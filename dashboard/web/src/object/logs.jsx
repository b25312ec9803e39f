// The log of a container as it is written.
import { useEffect, useState } from 'preact/hooks';
import { useCluster } from '../api/cluster.js';
import { sleep, useLive, useVisible } from '../api/live.js';
import { formatPath, formatQuery, read, request } from '../api/request.js';
import { formatSelector, matchWords } from '../decide/format.js';
import { Card, Check, Empty, Failure, Loaded, SearchField, Select } from '../parts/basics.jsx';
import { DownloadButton, LogLines } from '../parts/loglines.jsx';

const maxLines = 1000;
const maxLineLength = 16_384;

/** Returns the names of a pod's containers, the one that kubectl takes first. */
export function listContainers({ metadata, spec }) {
  const names = [...spec.containers, ...(spec.initContainers ?? []), ...(spec.ephemeralContainers ?? [])].map((c) => c.name);
  const preferred = metadata.annotations?.['kubectl.kubernetes.io/default-container'];
  return [...new Set(names.includes(preferred) ? [preferred, ...names] : names)];
}

/** Reads a log to its end, and gives onLines the last lines, at most five times a second. */
async function readLog(path, { query, onLines }, signal) {
  const response = await request(`${path}/log`, { query: { ...query, timestamps: 'true', tailLines: maxLines }, signal });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let [lines, rest, id, timer] = [[], '', 0, null];
  const parse = (line) => ({
    id: id++,
    time: line.slice(0, line.indexOf(' ')),
    text: line.slice(line.indexOf(' ') + 1, maxLineLength),
  });
  const show = () => {
    timer = null;
    if (!signal.aborted) onLines(lines);
  };
  timer = setTimeout(show, 200);
  for (let chunk; !(chunk = await reader.read()).done;) {
    const parts = (rest + chunk.value).split('\n');
    rest = parts.pop().slice(0, maxLineLength);
    lines = [...lines, ...parts.slice(-maxLines).map(parse)].slice(-maxLines);
    timer ??= setTimeout(show, 200);
  }
  if (rest) lines = [...lines, parse(rest)];
  show();
}

/** Returns {lines, error} of a log. When its stream ends it is read again: the container may have restarted. */
function useLog(path, { container, previous }) {
  const visible = useVisible();
  const [state, setState] = useState({});
  useEffect(() => {
    const life = new AbortController();
    const query = { container, [previous ? 'previous' : 'follow']: 'true' };
    setState({});
    (async () => {
      while (visible && !life.signal.aborted) {
        const onLines = (lines) => setState({ lines });
        await readLog(path, { query, onLines }, life.signal).catch(
          (error) => life.signal.aborted || setState((s) => ({ ...s, error })),
        );
        await sleep(previous ? 60_000 : 5000, life.signal);
      }
    })();
    return () => life.abort();
  }, [path, container, previous, visible]);
  return state;
}

/** Follows the log of one of a pod's containers. tools stand before its own. */
export function PodLogs({ pod, tools, older = { pod: pod.metadata.name } }) {
  const { namespace, name } = pod.metadata;
  const containers = listContainers(pod);
  const [container, setContainer] = useState(containers[0]);
  const [previous, setPrevious] = useState(false);
  const [filter, setFilter] = useState('');
  const { lines, error } = useLog(formatPath(useCluster().kinds.get('pods'), namespace, name), { container, previous });
  const matches = matchWords(filter);
  const shown = (lines ?? []).filter((line) => matches(line.text));
  const actions = (
    <>
      {tools}
      {containers.length > 1 && <Select label="Container" value={container} options={containers} onChange={setContainer} />}
      <SearchField label="Filter lines" value={filter} onChange={setFilter} />
      <Check label="Previous container" checked={previous} onChange={setPrevious} />
      <DownloadButton name={name} lines={shown} />
      <a href={`#/logs${formatQuery({ ns: namespace, ...older, age: 'all' })}`}>Search stored logs</a>
    </>
  );
  return (
    <Card flush actions={actions}>
      <Failure error={error} />
      <LogLines lines={shown} empty={lines ? 'No log lines.' : !error && 'Loading…'} />
    </Card>
  );
}

/** Follows the log of one of a workload's pods. */
export function WorkloadLogs({ object: { metadata, spec } }) {
  const path = formatPath(useCluster().kinds.get('pods'), metadata.namespace);
  const selector = formatSelector(spec.selector);
  const live = useLive((signal) => read(path, { query: { labelSelector: selector, limit: 50 }, signal }), selector, 10_000);
  const [chosen, choose] = useState('');
  const show = ({ items }) => {
    const pod = items.find((p) => p.metadata.name === chosen) ?? items[0];
    if (!pod)
      return (
        <Empty>
          It has no pods.{' '}
          <a href={`#/logs${formatQuery({ ns: metadata.namespace, selector, age: 'all' })}`}>
            Search the logs of its earlier pods
          </a>
          .
        </Empty>
      );
    const tools = <Select label="Pod" value={pod.metadata.name} options={items.map((p) => p.metadata.name)} onChange={choose} />;
    return <PodLogs key={pod.metadata.uid} pod={pod} tools={tools} older={{ selector }} />;
  };
  return <Loaded live={live}>{show}</Loaded>;
}
