// The revisions of a workload, and the way back to one, as `kubectl rollout undo` goes it.
import { useCluster } from '../api/cluster.js';
import { useLive } from '../api/live.js';
import { formatPath, patch, read } from '../api/request.js';
import { formatSelector } from '../decide/format.js';
import { Age, Card, Loaded, Status, Table } from '../parts/basics.jsx';
import { Action } from '../parts/dialog.jsx';

const revisionKinds = {
  'deployments.apps': 'replicasets.apps',
  'statefulsets.apps': 'controllerrevisions.apps',
  'daemonsets.apps': 'controllerrevisions.apps',
};
const causeKey = 'kubernetes.io/change-cause';

/** Returns the kind that holds the revisions of a workload's kind, or undefined. */
export const findRevisionKind = (kinds, kind) => kinds.get(revisionKinds[kind.id]);

/** Returns the revisions of a workload, the newest first. */
async function readRevisions(kind, { metadata, spec }, signal) {
  const { items } = await read(formatPath(kind, metadata.namespace), {
    query: { labelSelector: formatSelector(spec.selector) },
    signal,
  });
  const describe = (item) => ({
    number: item.revision ?? Number(item.metadata.annotations?.['deployment.kubernetes.io/revision']),
    created: item.metadata.creationTimestamp,
    cause: item.metadata.annotations?.[causeKey],
    template: (item.data ?? item).spec.template,
    data: item.data,
  });
  const own = items.filter((item) => item.metadata.ownerReferences?.some((owner) => owner.uid === metadata.uid));
  return own.map(describe).sort((a, b) => b.number - a.number);
}

async function rollBack({ object: { metadata, spec }, path }, { number, template, cause, data }) {
  if (spec.paused) throw new Error('The rollout is paused: resume it first.');
  if (data) {
    await patch(path, data, 'strategic-merge');
  } else {
    const { 'pod-template-hash': _, ...labels } = template.metadata.labels;
    const causePath = `/metadata/annotations/${causeKey.replace('/', '~1')}`;
    const steps = [
      { op: 'replace', path: '/spec/template', value: { ...template, metadata: { ...template.metadata, labels } } },
      cause
        ? { op: 'add', path: causePath, value: cause }
        : metadata.annotations?.[causeKey] && { op: 'remove', path: causePath },
    ];
    await patch(path, steps.filter(Boolean), 'json');
  }
  return `Rolling ${metadata.name} back to revision ${number}`;
}

/** Lists the revisions of a workload. */
export function Revisions(subject) {
  const { kinds, can } = useCluster();
  const { kind, object } = subject;
  const live = useLive((signal) => readRevisions(findRevisionKind(kinds, kind), object, signal), object.metadata.uid, 3000);
  const Row = (revision, i) => {
    const images = revision.template.spec.containers.map((c) => c.image).join(', ');
    return (
      <tr key={revision.number}>
        <th scope="row">{revision.number}</th>
        <td>
          <Age of={revision.created} />
        </td>
        <td class="wrap">{images}</td>
        <td class="wrap">{revision.cause ?? '–'}</td>
        <td>
          {i === 0 && <Status text="Current" level="good" />}
          {i > 0 && can('patch', kind, { name: object.metadata.name }) && (
            <Action label="Roll back" title={`Roll back to revision ${revision.number}?`} act={() => rollBack(subject, revision)}>
              <p>The pods will be replaced with those of this revision, running {images}.</p>
            </Action>
          )}
        </td>
      </tr>
    );
  };
  return (
    <Card flush>
      <Loaded live={live}>
        {(all) => (
          <Table label="Revisions" heads={['Revision', 'Age', 'Images', 'Change cause', 'State']}>
            {all.map(Row)}
          </Table>
        )}
      </Loaded>
    </Card>
  );
}
