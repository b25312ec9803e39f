// What the failure of one machine would cost now.
import { findKind, useCluster } from '../api/cluster.js';
import { mapBounded, useLive } from '../api/live.js';
import { formatPath, ifAbsent, read } from '../api/request.js';
import { count } from '../decide/format.js';
import { predictLoss } from '../decide/mesh.js';
import { Loaded } from '../parts/basics.jsx';
import { Problems } from '../parts/problems.tsx';

const maxPods = 300;
const isReady = (pod) => pod.status.conditions?.some((c) => c.type === 'Ready' && c.status === 'True');
const findOwner = ({ metadata }) => metadata.ownerReferences?.find((owner) => owner.controller);

/** Returns {kind, meta} of the workload of a pod if all its ready pods are among pods, else null. */
async function findOutage(kinds, { pod, pods }, signal) {
  const owner = findOwner(pod);
  const kind = findKind(kinds, owner);
  if (!kind || owner.kind === 'DaemonSet') return null;
  const workload = await read(formatPath(kind, pod.metadata.namespace, owner.name), { signal }).catch(ifAbsent(null));
  const readyHere = pods.filter((p) => isReady(p) && findOwner(p)?.uid === owner.uid).length;
  if (!(workload?.status?.readyReplicas <= readyHere)) return null;
  const top = findOwner(workload) ?? owner;
  return { kind: findKind(kinds, top) ?? kind, meta: { namespace: pod.metadata.namespace, name: top.name } };
}

/** Returns what the loss of a node does to its pods, as problems. */
async function forecastPods(kinds, node, signal) {
  const kind = kinds.get('pods');
  const query = { fieldSelector: `spec.nodeName=${node},status.phase=Running`, limit: maxPods };
  const { items: pods, metadata } = await read(formatPath(kind, ''), { query, signal });
  const oneOfEach = [
    ...new Map(pods.filter((pod) => findOwner(pod) && isReady(pod)).map((pod) => [findOwner(pod).uid, pod])).values(),
  ];
  const outages = (await mapBounded(oneOfEach, 3, (pod) => findOutage(kinds, { pod, pods }, signal))).filter(Boolean);
  const describe = (level, title, detail, kind, all) =>
    all.length > 0 && { level, title, detail, kind, samples: all.slice(0, 8) };
  const bare = pods.filter((pod) => !findOwner(pod)).map((pod) => pod.metadata);
  const withClaims = pods.filter((pod) => pod.spec.volumes?.some((v) => v.persistentVolumeClaim)).map((pod) => pod.metadata);
  return [
    {
      level: pods.length ? 'plain' : 'good',
      title: `${metadata.continue ? 'More than ' : ''}${pods.length ? count(pods.length, 'pod') : 'No pods'} would stop`,
    },
    ...[...new Set(outages.map((o) => o.kind))].map((k) => {
      const all = outages.filter((o) => o.kind === k).map((o) => o.meta);
      return describe(
        'busy',
        `${count(all.length, k.name)} would have no ready pods`,
        'Until their pods start on another node.',
        k,
        all,
      );
    }),
    describe('busy', `${count(bare.length, 'pod')} would not be recreated`, 'They have no controller.', kind, bare),
    describe(
      'busy',
      `${count(withClaims.length, 'pod')} with volumes may have to wait`,
      'Volumes on this machine’s disk are not replicated.',
      kind,
      withClaims,
    ),
  ].filter(Boolean);
}

/** Tells what the loss of a peer would do to the mesh, and to pods if the user may see all. */
export function LossForecast({ mesh, peer }) {
  const { kinds, clusterWide } = useCluster();
  const ofPods = useLive(
    (signal) => (clusterWide && !peer.witness ? forecastPods(kinds, peer.name, signal) : []),
    peer.name,
    15_000,
  );
  const { stops, text } = predictLoss(mesh, peer);
  return (
    <>
      <Problems problems={[{ level: stops ? 'bad' : 'good', title: text }, ...(ofPods.value ?? [])]} />
      <Loaded live={ofPods}>{() => null}</Loaded>
    </>
  );
}
