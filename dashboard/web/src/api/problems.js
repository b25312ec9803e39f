// Finds what is wrong with pods, workloads and claims. A problem is {level, title, detail, kind, samples}.
import { count, judgeStatus } from '../decide/format.js';
import { formatPath, ifAbsent, read } from './request.js';
import { scanTable } from './tables.js';

const maxSamples = 3;
const maxUnscheduled = 100;
const explanations = {
  CrashLoopBackOff: 'crashing repeatedly',
  ImagePullBackOff: 'unable to pull an image',
  ErrImagePull: 'unable to pull an image',
  ErrImageNeverPull: 'missing an image',
  OOMKilled: 'killed (out of memory)',
  Error: 'exited with an error',
  Running: 'running but not ready',
  ContainerCreating: 'slow to start',
};

/** Reports whether a cell such as "1/3" counts fewer than it should. */
const isShort = (cell) => Number(String(cell).split('/')[0]) < Number(String(cell).split('/')[1]);
const isUnscheduled = ({ by }) => by.Status === 'Pending' && by.Node === '<none>';

/** Returns what is the matter with the pod of a row, or ''. Ages are in seconds for the first two minutes. */
function classifyPod(row) {
  const { Status: status, Ready: ready, Age: age } = row.by;
  const isSlow =
    !/^\d+s$/.test(age) && !isUnscheduled(row) && /^(Running|ContainerCreating|Pending|Init:\d)/.test(status) && isShort(ready);
  return judgeStatus(status) === 'bad' || isSlow ? (explanations[status] ?? `in state ${status}`) : '';
}

/** Returns the words of a pod's own status on why it does not run. */
function explainPod({ status }) {
  const stuck = [...(status.initContainerStatuses ?? []), ...(status.containerStatuses ?? [])].find((c) => !c.ready);
  const ended = stuck?.state.terminated ?? stuck?.lastState?.terminated;
  if (ended) return `Container ${stuck.name} exited with code ${ended.exitCode} (${ended.reason}). ${ended.message ?? ''}`;
  return stuck?.state.waiting?.message ?? status.message ?? status.conditions?.find((c) => c.status === 'False')?.message ?? '';
}

/** Returns a problem for each reason for which the scheduler refuses pods; of very many, one for all. */
async function findUnscheduled({ kind, namespace }, total, signal) {
  const query = { fieldSelector: 'status.phase=Pending,spec.nodeName=', limit: maxUnscheduled };
  const { items, metadata } = await read(formatPath(kind, namespace), { query, signal });
  const groups = new Map();
  for (const pod of items) {
    const why = pod.status.conditions?.find((c) => c.type === 'PodScheduled' && c.reason !== 'SchedulingGated')?.message;
    if (why) groups.set(why, [...(groups.get(why) ?? []), pod.metadata]);
  }
  const describe = (n, detail, pods) => ({
    level: 'bad',
    title: `${count(n, 'pod')} cannot be scheduled`,
    detail,
    kind,
    samples: pods.slice(0, maxSamples),
    total: n,
    filter: 'Pending',
  });
  if (total <= maxUnscheduled || !metadata.continue) return [...groups].map(([why, pods]) => describe(pods.length, why, pods));
  const [why, pods] = [...groups][0] ?? ['No scheduler has reported a reason.', items.map((pod) => pod.metadata)];
  return [describe(total, `First pod: ${why}`, pods)];
}

/** Returns {problems, total, running} for the pods of a list. */
export async function surveyPods(list, signal) {
  const groups = new Map();
  const tally = { running: 0, unscheduled: 0 };
  const findGroup = (row) => {
    const matter = classifyPod(row);
    if (!groups.has(matter)) groups.set(matter, { total: 0, samples: [], status: row.by.Status });
    return groups.get(matter);
  };
  const visit = (row) => {
    findGroup(row).total++;
    tally.running += row.by.Status === 'Running' && !isShort(row.by.Ready);
    tally.unscheduled += isUnscheduled(row);
  };
  const wanted = (row) => classifyPod(row) && findGroup(row).samples.length < maxSamples;
  const { scanned } = await scanTable(list, { wanted, visit, take: (row) => findGroup(row).samples.push(row.meta) }, signal);
  const problems = tally.unscheduled ? await findUnscheduled(list, tally.unscheduled, signal) : [];
  for (const [matter, { total, samples, status }] of groups) {
    if (!matter || !samples.length) continue;
    const pod = await read(formatPath(list.kind, samples[0].namespace, samples[0].name), { signal }).catch(ifAbsent(null));
    const level = judgeStatus(status) === 'bad' ? 'bad' : 'busy';
    problems.push({
      level,
      title: `${count(total, 'pod')} ${matter}`,
      detail: pod && explainPod(pod),
      kind: list.kind,
      samples,
      total,
      filter: status,
    });
  }
  return { problems, total: scanned, running: tally.running };
}

/** The kinds beside pods that are surveyed: how a row tells of trouble, and the words for it. */
export const checks = {
  'deployments.apps': [({ by }) => isShort(by.Ready), 'with too few ready pods'],
  'statefulsets.apps': [({ by }) => isShort(by.Ready), 'with too few ready pods'],
  'daemonsets.apps': [({ by }) => by.Ready < by.Desired, 'with too few ready pods'],
  'jobs.batch': [({ by }) => by.Status === 'Failed', 'failed'],
  persistentvolumeclaims: [({ by }) => by.Status === 'Pending' || by.Status === 'Lost', 'without a volume'],
};

/** Returns {problems, total, troubled} for a list of one of the kinds in checks. */
export async function surveyKind(list, signal) {
  const [isTroubled, words] = checks[list.kind.id];
  const samples = [];
  let troubled = 0;
  const wanted = (row) => samples.length < maxSamples && isTroubled(row);
  const { scanned } = await scanTable(
    list,
    { wanted, visit: (row) => (troubled += isTroubled(row)), take: (row) => samples.push(row.meta) },
    signal,
  );
  const problem = {
    level: 'busy',
    title: `${count(troubled, list.kind.name)} ${words}`,
    kind: list.kind,
    samples,
    total: troubled,
  };
  return { problems: troubled ? [problem] : [], total: scanned, troubled };
}
