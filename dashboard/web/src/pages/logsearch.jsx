// The search in the logs that the mesh keeps, those of deleted pods too.
import { useState } from 'preact/hooks';
import { useCluster } from '../api/cluster.js';
import { useLive } from '../api/live.js';
import { requestJSON } from '../api/request.js';
import { Card, Empty, Failure, Notice, Page, SearchField, Select } from '../parts/basics.jsx';
import { DownloadButton, LogLines } from '../parts/loglines.jsx';
import { replaceQuery } from '../router.js';
import { describeScope } from './lists.jsx';

const limit = 500;
const ages = [
  ['3600', 'Last hour'],
  ['21600', 'Last 6 hours'],
  ['86400', 'Last day'],
  ['all', 'All time'],
];
const sources = [
  ['container', 'Containers'],
  ['event', 'Events'],
  ['audit', 'Audit'],
];

/** Shows the newest lines that a search (the parameters of /mesh/v1/logs) finds within age seconds, and older ones on request. */
export function KeptLogs({ title, search, age, tools }) {
  const id = JSON.stringify([search, age]);
  const [paging, setPaging] = useState({});
  const until = paging.id === id ? paging.until : '';
  const load = (signal) => {
    const since = Number(age) > 0 && new Date(Date.now() - age * 1000).toISOString();
    return requestJSON('/mesh/v1/logs', { query: { ...search, since, until, limit }, signal });
  };
  const { value, error } = useLive(load, [id, until], until ? 60_000 : 5000);
  const lines = (value?.lines ?? []).map((line, id) => ({ ...line, id, origin: line.pod || line.node }));
  if (error?.code === 404)
    return (
      <Card title={title}>
        <Empty>Log storage is turned off in this cluster. You can still read the logs of an existing pod on its page.</Empty>
      </Card>
    );
  return (
    <Card
      flush
      title={title}
      actions={
        <>
          {tools}
          <DownloadButton name={search.pod || 'search'} lines={lines} />
        </>
      }
    >
      <Failure error={error} />
      {value?.missing?.length > 0 && (
        <Notice level="busy">Lines may be missing: no answer from {value.missing.join(', ')}.</Notice>
      )}
      <LogLines lines={lines} empty={value ? 'No matching lines.' : !error && 'Searching…'} />
      {(value?.more || until) && (
        <div class="pager">
          <button class="button" disabled={!value?.more} onClick={() => setPaging({ id, until: lines[0].time })}>
            Older
          </button>
          <button class="button" disabled={!until} onClick={() => setPaging({})}>
            Newest
          </button>
        </div>
      )}
    </Card>
  );
}

/** Searches the logs of a namespace, or of all. */
export function LogsPage({ query: { words, pod, selector, source = 'container', age = '3600' } }) {
  const { namespace } = useCluster();
  const bind = (name) => (value) => replaceQuery({ [name]: value });
  const tools = (
    <>
      <SearchField label="Search text" value={words} onChange={bind('words')} />
      <SearchField label="Pod, e.g. web-*" value={pod} onChange={bind('pod')} />
      <SearchField label="Labels, e.g. app=web" value={selector} onChange={bind('selector')} />
      <Select label="Source" value={source} options={sources} onChange={bind('source')} />
      <Select label="Time" value={age} options={ages} onChange={bind('age')} />
    </>
  );
  return (
    <Page title="Logs" below={`${describeScope(namespace)}, including deleted pods`}>
      <KeptLogs search={{ namespace, words, pod, selector, source }} age={age} tools={tools} />
    </Page>
  );
}
