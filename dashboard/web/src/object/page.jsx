// The page of one object, with the tabs that its kind has and the user may use.
import { useCluster } from '../api/cluster.js';
import { useLive } from '../api/live.js';
import { formatPath, read } from '../api/request.js';
import { formatPlural, formatSelector } from '../decide/format.js';
import { loadEditor } from '../pages/create.jsx';
import { workloadKinds } from '../pages/lists.jsx';
import { KeptLogs } from '../pages/logsearch.jsx';
import { Failure, Lazy, Loading, Notice, Page, Status } from '../parts/basics.jsx';
import { Figures } from '../parts/figures.jsx';
import { linkToList, linkToObject } from '../router.js';
import { Actions } from './actions.jsx';
import { PodLogs, WorkloadLogs } from './logs.jsx';
import { findRevisionKind, Revisions } from './revisions.jsx';
import { Summary } from './summary.jsx';
import { TerminalTab } from './terminal.jsx';

/** Returns {object, watch}; object is null if there is none. */
async function readObject({ kind, namespace, name }, signal) {
  // The object's own version may be too old to watch from; that of a list never is.
  const [path, fieldSelector] = [formatPath(kind, namespace), `metadata.name=${name}`];
  const accept = 'application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1';
  const list = kind.verbs.includes('watch') && (await read(path, { query: { fieldSelector }, accept, signal }).catch(() => null));
  const object = await read(formatPath(kind, namespace, name), { signal }).catch((error) =>
    error.code === 404 ? null : Promise.reject(error),
  );
  return { object, watch: list && { path, query: { fieldSelector, resourceVersion: list.metadata.resourceVersion } } };
}

/** Returns the status of an object in a word or two, as {text, level}, or null. */
function summarizeStatus(kind, { metadata, spec, status }) {
  if (metadata.deletionTimestamp) return { text: 'Terminating' };
  const waiting = status?.containerStatuses?.find((c) => c.state.waiting)?.state.waiting.reason;
  if (waiting || typeof status?.phase === 'string') return { text: waiting ?? status.phase };
  const wanted = kind.group === 'apps' ? (spec?.replicas ?? status?.desiredNumberScheduled) : undefined;
  const ready = status?.readyReplicas ?? status?.numberReady ?? 0;
  if (wanted !== undefined) return { text: `${ready} of ${wanted} ready`, level: ready < wanted ? 'busy' : 'good' };
  const condition = status?.conditions?.find?.((c) => c.type === 'Ready');
  return condition ? { text: condition.status === 'True' ? 'Ready' : 'NotReady' } : null;
}

/** Returns the tabs of an object, as [id, title, content]. */
function listTabs({ kinds, can }, subject) {
  const { kind, object } = subject;
  const { name } = object.metadata;
  const [pods, isPod] = [kinds.get('pods'), kind.id === 'pods'];
  const hasPods = workloadKinds.includes(kind.id) && formatSelector(object.spec.selector) && can('list', pods);
  return [
    ['', 'Summary', <Summary {...subject} />],
    isPod && can('get', pods, { subresource: 'log', name }) && ['logs', 'Logs', <PodLogs pod={object} />],
    hasPods && can('get', pods, { subresource: 'log' }) && ['logs', 'Logs', <WorkloadLogs object={object} />],
    isPod && can('create', pods, { subresource: 'exec', name }) && ['terminal', 'Terminal', <TerminalTab {...subject} />],
    can('list', findRevisionKind(kinds, kind)) && ['revisions', 'Revisions', <Revisions {...subject} />],
    ['yaml', 'YAML', <Lazy load={loadEditor} {...subject} readOnly={!can('patch', kind, { name })} />],
  ].filter(Boolean);
}

/** Shows what is left of an object that does not exist. */
function Remains({ kind, namespace, name }) {
  const { can } = useCluster();
  const isPod = kind.id === 'pods';
  return (
    <>
      <Notice>This {kind.name} does not exist. It may have been deleted.</Notice>
      {isPod && can('get', kind, { subresource: 'log' }) && (
        <KeptLogs title="Stored logs" search={{ namespace, pod: name, source: 'container' }} />
      )}
      {isPod && <Figures subject={{ kind, namespace, name }} />}
    </>
  );
}

/** Shows an object and follows it. */
export function ObjectPage({ kind, namespace, name, tab = '' }) {
  const cluster = useCluster();
  const { value: { object } = {}, error } = useLive((signal) => readObject({ kind, namespace, name }, signal), name);
  const above = (
    <>
      <a href={linkToList(kind)}>{formatPlural(kind)}</a>
      {namespace && ` / ${namespace}`}
    </>
  );
  if (!object) {
    return (
      <Page title={name} above={above}>
        <Failure error={error} />
        {object === null ? <Remains kind={kind} namespace={namespace} name={name} /> : !error && <Loading />}
      </Page>
    );
  }
  const subject = { kind, object, path: formatPath(kind, namespace, name) };
  const [tabs, status] = [listTabs(cluster, subject), summarizeStatus(kind, object)];
  const [current, , content] = tabs.find(([id]) => id === tab) ?? tabs[0];
  return (
    <Page title={name} above={above} beside={status && <Status {...status} />} actions={<Actions {...subject} />}>
      <nav class="tabs" aria-label="Views of this object">
        {tabs.map(([id, title]) => (
          <a key={id} href={linkToObject(kind, object.metadata, id)} aria-current={id === current ? 'page' : undefined}>
            {title}
          </a>
        ))}
      </nav>
      <Failure error={error} />
      {content}
    </Page>
  );
}
