// What can be done to an object: scale, restart, cordon, delete.
import { useState } from 'preact/hooks';
import { useCluster } from '../api/cluster.js';
import { patch, request } from '../api/request.js';
import { count } from '../decide/format.js';
import { Action } from '../parts/dialog.jsx';
import { linkToList } from '../router.js';

const restartable = ['deployments.apps', 'statefulsets.apps', 'daemonsets.apps'];
// Deleting these takes so much along that the user has to type the name.
const containing = [
  'namespaces',
  'customresourcedefinitions.apiextensions.k8s.io',
  'persistentvolumeclaims',
  'persistentvolumes',
];

/** The field for a number of replicas. It keeps what is typed while the object changes. */
function ReplicasField({ initial }) {
  const [value, setValue] = useState(initial ?? '');
  return (
    <label>
      Replicas
      <input name="replicas" type="number" min="0" required value={value} onInput={(e) => setValue(e.target.value)} />
    </label>
  );
}

function Scale({ object: { metadata, spec }, path }) {
  const act = async ({ replicas }) => {
    await patch(`${path}/scale`, { spec: { replicas: Number(replicas) } });
    return `Scaled ${metadata.name} to ${count(Number(replicas), 'replica')}`;
  };
  return (
    <Action label="Scale" icon="scale" title={`Scale ${metadata.name}`} act={act}>
      <ReplicasField initial={spec?.replicas} />
      <p class="muted">If an autoscaler manages this object, it will override this number.</p>
    </Action>
  );
}

function Restart({ object: { metadata, spec }, path }) {
  const act = async () => {
    if (spec.paused) throw new Error('The rollout is paused: resume it first.');
    await patch(path, {
      spec: { template: { metadata: { annotations: { 'kubectl.kubernetes.io/restartedAt': new Date().toISOString() } } } },
    });
    return `Restarting ${metadata.name}`;
  };
  return (
    <Action label="Restart" icon="restart" title={`Restart ${metadata.name}?`} act={act}>
      <p>Its pods will be replaced according to its update strategy.</p>
    </Action>
  );
}

function Cordon({ object: { metadata, spec }, path }) {
  const [label, effect] = spec.unschedulable
    ? ['Uncordon', 'New pods can be scheduled on this node again.']
    : ['Cordon', 'No new pods will be scheduled on this node. Existing pods keep running.'];
  const act = async () => {
    await patch(path, { spec: { unschedulable: !spec.unschedulable } });
    return `${label}ed ${metadata.name}`;
  };
  return (
    <Action label={label} title={`${label} ${metadata.name}?`} act={act}>
      <p>{effect}</p>
    </Action>
  );
}

function Delete({ kind, object: { metadata }, path }) {
  const mustType = containing.includes(kind.id);
  const act = async ({ name }) => {
    if (mustType && name !== metadata.name) throw new Error('The name does not match.');
    await request(path, { method: 'DELETE', body: { propagationPolicy: 'Background', preconditions: { uid: metadata.uid } } });
    location.hash = linkToList(kind);
    return `Deleted ${metadata.name}`;
  };
  return (
    <Action danger label="Delete" icon="delete" title={`Delete the ${kind.name} ${metadata.name}?`} act={act}>
      <p>Everything it owns or contains will be deleted too.</p>
      {mustType && (
        <label>
          Type its name to confirm
          <input name="name" required autocomplete="off" autocapitalize="off" />
        </label>
      )}
    </Action>
  );
}

/** Offers what the user may do to the object at path. */
export function Actions(subject) {
  const { can } = useCluster();
  const { kind, object } = subject;
  const may = (verb, subresource) => can(verb, kind, { subresource, name: object.metadata.name });
  return (
    <>
      {kind.scalable && may('patch', 'scale') && <Scale {...subject} />}
      {restartable.includes(kind.id) && may('patch') && <Restart {...subject} />}
      {kind.id === 'nodes' && may('patch') && <Cordon {...subject} />}
      {kind.verbs.includes('delete') && may('delete') && <Delete {...subject} />}
    </>
  );
}
