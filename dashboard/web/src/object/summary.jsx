// The first tab of an object: what people want to know of it, whatever its kind.
import { findKind, useCluster } from '../api/cluster.js';
import { formatSelector } from '../decide/format.js';
import { hasFigures } from '../decide/queries.js';
import { EventTable } from '../pages/events.jsx';
import { Age, Card, Facts } from '../parts/basics.jsx';
import { Figures } from '../parts/figures.jsx';
import { ObjectTable } from '../parts/objecttable.jsx';
import { linkToList, linkToObject } from '../router.js';
import { Conditions, Containers, Data } from './details.jsx';
import { Ports } from './ports.jsx';

const selectingKinds = [
  'deployments.apps',
  'statefulsets.apps',
  'daemonsets.apps',
  'replicasets.apps',
  'jobs.batch',
  'services',
  'replicationcontrollers',
];

/** Returns the selectors of the pods that belong to an object, or null. */
function selectPods(kind, { metadata, spec }) {
  if (kind.id === 'nodes') return { fieldSelector: `spec.nodeName=${metadata.name}` };
  const labelSelector = selectingKinds.includes(kind.id) && formatSelector(spec.selector);
  return labelSelector ? { labelSelector } : null;
}

/** Returns the facts that only objects of some kinds have. */
function listOwnFacts({ kind, object: { spec, status, type }, linkTo }) {
  switch (kind.id) {
    case 'pods':
      return {
        Node: spec.nodeName && linkTo({ kind: 'Node', name: spec.nodeName }),
        'Pod IP': status.podIP,
        'Service account': spec.serviceAccountName,
        'QoS class': status.qosClass,
      };
    case 'services':
      return {
        Type: spec.type,
        'Cluster IP': spec.clusterIP,
        'External address': status.loadBalancer?.ingress?.map((i) => i.ip ?? i.hostname).join(', ') ?? spec.externalName,
        Ports: spec.ports?.map((p) => `${p.port} → ${p.targetPort}`).join(', '),
      };
    case 'nodes':
      return {
        Address: status.addresses?.[0]?.address,
        'OS image': status.nodeInfo?.osImage,
        'Allocatable CPU': status.allocatable?.cpu,
        Taints: spec.taints?.map((t) => `${t.key}:${t.effect}`).join(', '),
      };
    case 'deployments.apps':
    case 'statefulsets.apps':
    case 'daemonsets.apps':
      return {
        Images: spec.template.spec.containers.map((c) => c.image).join(', '),
        'Update strategy': (spec.strategy ?? spec.updateStrategy)?.type,
        'Up to date': status.updatedReplicas ?? status.updatedNumberScheduled,
      };
    case 'horizontalpodautoscalers.autoscaling':
      return {
        Target: linkTo(spec.scaleTargetRef),
        Replicas: `${status.currentReplicas ?? 0}, between ${spec.minReplicas} and ${spec.maxReplicas}`,
      };
    case 'cronjobs.batch':
      return {
        Schedule: spec.schedule,
        'Last run': status.lastScheduleTime && (
          <>
            <Age of={status.lastScheduleTime} /> ago
          </>
        ),
      };
    case 'persistentvolumeclaims':
      return {
        Size: status.capacity?.storage,
        'Storage class': spec.storageClassName,
        Volume: spec.volumeName && linkTo({ kind: 'PersistentVolume', name: spec.volumeName }),
      };
    case 'secrets':
      return { Type: type };
  }
  return {};
}

function About({ kind, object }) {
  const { kinds, can } = useCluster();
  const { metadata } = object;
  const linkTo = (reference) => {
    const target = findKind(kinds, reference);
    return can('get', target) ? (
      <a href={linkToObject(target, { namespace: metadata.namespace, name: reference.name })}>{reference.name}</a>
    ) : (
      reference.name
    );
  };
  const owner = metadata.ownerReferences?.[0];
  const served = kind.name === 'CustomResourceDefinition' && kinds.get(metadata.name);
  const labels = Object.entries(metadata.labels ?? {}).map(([key, value]) => `${key}=${value}`);
  const facts = {
    Created: (
      <>
        <Age of={metadata.creationTimestamp} /> ago
      </>
    ),
    ...(owner && { [owner.kind]: linkTo(owner) }),
    ...listOwnFacts({ kind, object, linkTo }),
    Objects: served && <a href={linkToList(served)}>View all</a>,
  };
  return (
    <Card>
      <Facts facts={facts} />
      {labels.length > 0 && (
        <p class="chips note">
          {labels.map((label) => (
            <a href={linkToList(kind, { labels: label })}>{label}</a>
          ))}
        </p>
      )}
    </Card>
  );
}

/** Shows facts, figures, pods, conditions and events of an object. */
export function Summary({ kind, object }) {
  const { kinds, can, clusterWide } = useCluster();
  const { namespace = '', name, uid } = object.metadata;
  const selectors = selectPods(kind, object);
  const pods = kinds.get('pods');
  const mayList = (k) => (namespace || clusterWide) && can('list', k);
  const involved = kind.id === 'nodes' ? `involvedObject.kind=Node,involvedObject.name=${name}` : `involvedObject.uid=${uid}`;
  return (
    <>
      <About kind={kind} object={object} />
      {hasFigures(kind.id) && <Figures subject={{ kind, namespace, name, labelSelector: selectors?.labelSelector }} />}
      {selectors && mayList(pods) && (
        <Card flush title="Pods">
          <ObjectTable list={{ kind: pods, namespace, selectors }} limit={25} />
        </Card>
      )}
      {kind.id === 'pods' && <Containers pod={object} />}
      {(kind.id === 'pods' || kind.id === 'services') && can('get', kind, { subresource: 'proxy' }) && (
        <Ports kind={kind} object={object} />
      )}
      {(kind.id === 'configmaps' || kind.id === 'secrets') && <Data data={object.data} isSecret={kind.id === 'secrets'} />}
      <Conditions conditions={object.status?.conditions} />
      {uid && mayList(kinds.get('events')) && (
        <Card flush title="Events">
          <EventTable ofOne namespace={namespace} fieldSelector={involved} limit={20} />
        </Card>
      )}
    </>
  );
}
