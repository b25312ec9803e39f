// Who sees whom, as a picture and as a table.
import { findSight, isVoter, judgePeer, listMachines } from '../decide/mesh.js';
import { Table } from '../parts/basics.jsx';

/** Returns the machines that have a store. Workers are seen only by them, and may be hundreds. */
const listServers = (mesh) => listMachines(mesh).filter((peer) => !peer.worker);

/** Returns how two machines stand: no if either misses the other, yes if either sees the other. */
function judgeLink(mesh, a, b) {
  const sights = [findSight(mesh, a, b), findSight(mesh, b, a)];
  return ['no', 'yes', 'unknown'].find((sight) => sights.includes(sight));
}

/** Draws the machines on a ring. The table and the choice beside it give the same to a keyboard. */
export function MeshGraph({ mesh, chosen, onChoose }) {
  const servers = listServers(mesh);
  const n = servers.length;
  const radius = n > 9 ? 10 : 22;
  const placed = servers.map((peer, i) => {
    const angle = (2 * Math.PI * i) / n - (n === 2 ? Math.PI : Math.PI / 2);
    return { peer, x: 220 + (n > 1) * 140 * Math.cos(angle), y: (n === 3 ? 152 : 130) + (n > 1) * 88 * Math.sin(angle) };
  });
  const links = placed.flatMap((a, i) => placed.slice(0, i).map((b) => ({ a, b, sight: judgeLink(mesh, a.peer, b.peer) })));
  const describe = (peer) =>
    peer.witness ? 'witness' : peer.raft === 'leader' ? 'leader' : isVoter(peer) ? 'voter' : 'non-voter';
  return (
    <svg
      class="graph"
      viewBox="0 0 440 260"
      role="img"
      aria-label={`${links.filter((l) => l.sight === 'no').length} of ${links.length} links between peers are down`}
    >
      {links.map(({ a, b, sight }) => (
        <line class={sight} x1={a.x} y1={a.y} x2={b.x} y2={b.y} />
      ))}
      {placed.map(({ peer, x, y }) => (
        <g
          class={`${judgePeer(peer)} ${peer.name === chosen ? 'chosen' : ''}`}
          transform={`translate(${x} ${y})`}
          onClick={() => onChoose(peer.name)}
        >
          <circle class="halo" r={radius + 5} />
          <circle r={radius} />
          <path
            transform={`scale(${radius / 22})`}
            d={
              judgePeer(peer) === 'bad'
                ? 'm-6-6 12 12m0-12-12 12'
                : peer.raft === 'leader'
                  ? 'm-8 0 8-7 8 7m-16 8 8-7 8 7'
                  : 'm-8 4 8-7 8 7'
            }
          />
          <text y={y < 100 ? -radius - 12 : radius + 20}>
            {peer.name}
            {n <= 9 && <tspan> · {describe(peer)}</tspan>}
          </text>
        </g>
      ))}
    </svg>
  );
}

/** Lists for each machine whom it sees and whom it misses, by its own account. */
export function SightTable({ mesh }) {
  return (
    <Table label="Connectivity" heads={['Peer', 'Can reach', 'Cannot reach']}>
      {listServers(mesh).map((from) => {
        const others = listMachines(mesh).filter((to) => to !== from);
        const list = (sight) =>
          others
            .filter((to) => findSight(mesh, from, to) === sight)
            .map((to) => to.name)
            .join(', ') || '–';
        return (
          <tr key={from.name}>
            <th scope="row">{from.name}</th>
            {from.answers ? (
              <>
                <td class="wrap">{list('yes')}</td>
                <td class="wrap">{list('no')}</td>
              </>
            ) : (
              <td colSpan={2} class="muted">
                unknown: down, or unreachable from {mesh.answered}
              </td>
            )}
          </tr>
        );
      })}
    </Table>
  );
}
