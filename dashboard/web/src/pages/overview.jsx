// The first page: what is wrong, then how much there is.
import { useCluster, useMesh } from '../api/cluster.js';
import { useLive } from '../api/live.js';
import { checks, surveyKind, surveyPods } from '../api/problems.js';
import { judgeMesh, judgePeer, listMachines, listMeshProblems } from '../decide/mesh.js';
import { Card, Empty, Loaded, Page } from '../parts/basics.jsx';
import { Figures } from '../parts/figures.jsx';
import { Icon } from '../parts/icon.jsx';
import { Problems } from '../parts/problems.tsx';
import { EventTable } from './events.jsx';
import { describeScope, workloadKinds } from './lists.jsx';

/** Returns the problem of a mesh that has lost its quorum, or would at the next failure; else none. */
function listQuorumProblems(mesh) {
  const isAtRisk = !mesh.quorum || (mesh.tolerates === 0 && mesh.store.voters?.length > 1);
  return isAtRisk ? [{ level: 'bad', title: `Cluster: ${mesh.outlook}` }] : [];
}

function Tile({ title, href, part, whole, note, level = part < whole ? 'busy' : 'good' }) {
  return (
    <a class="card tile" href={href}>
      <span>{title}</span>
      <strong>
        {part.toLocaleString('en')}
        <small> of {whole.toLocaleString('en')}</small>
      </strong>
      <meter aria-hidden="true" class={level} value={part} max={whole || 1} />
      <span>{note}</span>
    </a>
  );
}

function Tiles({ mesh, survey = {} }) {
  const workloads = workloadKinds.map((id) => survey[id]).filter(Boolean);
  const sum = (field) => workloads.reduce((n, one) => n + one[field], 0);
  const { pods } = survey;
  const machines = mesh && listMachines(mesh);
  return (
    <div class="tiles">
      {mesh && (
        <Tile
          title="Peers ready"
          href="#/mesh"
          part={machines.filter((p) => judgePeer(p) !== 'bad').length}
          whole={machines.length}
          note={mesh.outlook}
          level={judgeMesh(mesh)}
        />
      )}
      {workloads.length > 0 && (
        <Tile
          title="Workloads healthy"
          href="#/workloads"
          part={sum('total') - sum('troubled')}
          whole={sum('total')}
          note="Deployments, StatefulSets, DaemonSets, Jobs"
        />
      )}
      {pods && (
        <Tile
          title="Pods ready"
          href="#/r/pods"
          part={pods.running}
          whole={pods.total}
          note="the rest are pending, failing or finished"
          level={pods.problems.length ? 'busy' : 'good'}
        />
      )}
    </div>
  );
}

/** Shows how the cluster is, as far as the user may see. */
export function OverviewPage() {
  const { kinds, namespace, can, clusterWide } = useCluster();
  const mesh = useMesh().value;
  const surveyed = ['pods', ...Object.keys(checks)].filter((id) => can('list', kinds.get(id)));
  const surveyOne = async (id, signal) => [
    id,
    await (id === 'pods' ? surveyPods : surveyKind)({ kind: kinds.get(id), namespace }, signal),
  ];
  const survey = useLive(
    async (signal) => Object.fromEntries(await Promise.all(surveyed.map((id) => surveyOne(id, signal)))),
    surveyed,
  );
  const problems = [
    ...(mesh ? [...listQuorumProblems(mesh), ...listMeshProblems(mesh)] : []),
    ...Object.values(survey.value ?? {}).flatMap((one) => one.problems),
  ];
  if (!surveyed.length && !mesh) {
    return (
      <Page title="Overview" below={describeScope(namespace)}>
        <Empty>
          You do not have permission to list pods or workloads here. <a href="#/kinds">All resources</a> shows what you can
          access.
        </Empty>
      </Page>
    );
  }
  return (
    <Page title="Overview" below={describeScope(namespace)}>
      <Card flush title={problems.length > 0 && 'Problems'}>
        {problems.length > 0 && <Problems problems={problems} />}
        <Loaded live={survey}>
          {() =>
            !problems.length && (
              <div class="all-well">
                <Icon name="good" />
                <h2>No problems found</h2>
              </div>
            )
          }
        </Loaded>
      </Card>
      <Tiles mesh={mesh} survey={survey.value} />
      {(namespace || clusterWide) && (
        <Figures
          title={namespace ? 'Pod usage' : 'Cluster usage'}
          subject={{ kind: kinds.get(namespace ? 'pods' : 'nodes'), namespace }}
        />
      )}
      {can('list', kinds.get('events')) && (
        <Card flush title="Latest warnings" actions={<a href="#/events">All events</a>}>
          <EventTable namespace={namespace} fieldSelector="type=Warning" limit={6} />
        </Card>
      )}
    </Page>
  );
}
