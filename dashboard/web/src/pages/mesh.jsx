// The mesh: its machines, their votes and roles, and what is cut off.
import { useState } from 'preact/hooks';
import { useCluster, useMesh } from '../api/cluster.js';
import { isVoter, judgeMesh, judgePeer, listMachines, listMeshProblems, listRoles } from '../decide/mesh.js';
import { Age, Card, Empty, Facts, Loaded, Page, Select, Status, Table } from '../parts/basics.jsx';
import { Icon } from '../parts/icon.jsx';
import { Problems } from '../parts/problems.tsx';
import { linkToObject } from '../router.js';
import { LossForecast } from './meshloss.jsx';
import { MeshGraph, SightTable } from './meshsight.jsx';

function PeerTable({ mesh }) {
  const { kinds, can } = useCluster();
  const nodes = kinds.get('nodes');
  return (
    <Table label="Peers" heads={['Name', 'Status', 'Since', 'Address', 'Class', 'Voter', 'Roles', 'Disk', 'Version']}>
      {listMachines(mesh).map((peer) => {
        const used = peer.disk?.sizeBytes ? Math.round(100 - (100 * peer.disk.freeBytes) / peer.disk.sizeBytes) : null;
        return (
          <tr key={peer.name}>
            <th scope="row">
              {peer.conditions && can('get', nodes) ? <a href={linkToObject(nodes, peer)}>{peer.name}</a> : peer.name}
            </th>
            <td>
              <Status text={peer.status} level={judgePeer(peer)} />
            </td>
            <td>
              <Age of={peer.statusSince} />
            </td>
            <td>{peer.address}</td>
            <td>{['worker', 'witness'].find((name) => peer[name]) ?? 'full'}</td>
            <td>{peer.vote || (isVoter(peer) ? 'yes' : '–')}</td>
            <td>{listRoles(mesh, peer).join(', ') || '–'}</td>
            <td>
              {used === null ? (
                '–'
              ) : (
                <span class="ready">
                  <meter aria-hidden="true" class={used < 85 ? 'good' : 'busy'} value={used} max={100} />
                  {used} %
                </span>
              )}
            </td>
            <td>{peer.version}</td>
          </tr>
        );
      })}
    </Table>
  );
}

function Mesh({ mesh }) {
  const machines = listMachines(mesh);
  const [chosen, choose] = useState(mesh.leaders.store);
  const peer = machines.find((p) => p.name === chosen) ?? machines[0];
  const [problems, level, voters] = [listMeshProblems(mesh), judgeMesh(mesh), machines.filter(isVoter)];
  const facts = {
    Voters: `${voters.filter((p) => p.answers).length} of ${voters.length} reachable, ${Math.floor(voters.length / 2) + 1} needed`,
    'Store leader': mesh.leaders.store || 'none',
    Scheduler: mesh.leaders.scheduler || 'none',
    Controllers: mesh.leaders.controllers || 'none',
    'API address': mesh.vip && `${mesh.vip.address} on ${mesh.vip.peer || 'no peer'}`,
    'Latest backup': mesh.backups?.newest && (
      <>
        <Age of={mesh.backups.newest} /> ago
      </>
    ),
    'Key rotation': mesh.rotation,
  };
  return (
    <>
      <Card>
        <div class={`outlook ${level}`}>
          <Icon name={level} />
          <h2>{mesh.outlook}</h2>
        </div>
        <Facts facts={facts} />
      </Card>
      {problems.length > 0 && (
        <Card flush title="Problems">
          <Problems problems={problems} />
        </Card>
      )}
      <div class="halves">
        <Card title="Connectivity">
          <MeshGraph mesh={mesh} chosen={peer.name} onChoose={choose} />
          <SightTable mesh={mesh} />
        </Card>
        <Card
          title={`If ${peer.name} failed now`}
          actions={<Select label="Peer" value={peer.name} options={machines.map((p) => p.name)} onChange={choose} />}
        >
          <LossForecast mesh={mesh} peer={peer} />
        </Card>
      </div>
      <Card flush title="Peers">
        <PeerTable mesh={mesh} />
      </Card>
    </>
  );
}

/** Shows what `skein status` does, and more. */
export function MeshPage() {
  const live = useMesh();
  return (
    <Page
      title="Cluster status"
      below={live.value && `Cluster ${live.value.cluster.slice(0, 8)}, as seen from ${live.value.answered}`}
    >
      <Loaded live={live}>
        {(mesh) =>
          mesh ? <Mesh mesh={mesh} /> : <Empty>To see the cluster status, you need permission to get /mesh/v1/status.</Empty>
        }
      </Loaded>
    </Page>
  );
}
