// What the status of a mesh (api/status) means for each of its machines.

/** Returns the peers, and after them the witnesses. */
export const listMachines = (mesh) => [...(mesh.peers ?? []), ...(mesh.witnesses ?? [])];

/** Reports whether a peer has a vote in the store. */
export const isVoter = (peer) => peer.raft === 'voter' || peer.raft === 'leader';

/** Returns what a peer leads: store, scheduler, controllers. */
export const listRoles = (mesh, peer) => Object.keys(mesh.leaders).filter((role) => mesh.leaders[role] === peer.name);

/** Returns how a peer is: good, busy or bad. */
export function judgePeer(peer) {
  if (!peer.status.startsWith('Ready')) return 'bad';
  return peer.troubles?.length ? 'busy' : 'good';
}

/** Returns how the mesh is: good, busy or bad. */
export function judgeMesh(mesh) {
  if (!mesh.quorum) return 'bad';
  return mesh.healthy ? 'good' : 'busy';
}

/** Returns whether one machine sees another: yes, no, or unknown if it cannot be asked. */
export function findSight(mesh, from, to) {
  if (from.name === mesh.answered) return (to.worker ? to.health === 'Alive' : to.answers) ? 'yes' : 'no';
  if (to.witness) return to.answers ? findSight(mesh, to, from) : 'unknown';
  if (!from.answers || to.worker) return 'unknown';
  return [...(from.seesDead ?? []), ...(from.unreached ?? [])].includes(to.name) ? 'no' : 'yes';
}

/** Returns what the loss of a peer would now do to the mesh itself: {stops, text}. */
export function predictLoss(mesh, peer) {
  if (!mesh.quorum) return { stops: true, text: 'The cluster already cannot accept writes.' };
  if (!peer.answers && !peer.worker) return { stops: false, text: 'The cluster is already running without it.' };
  if (isVoter(peer) && mesh.tolerates === 0)
    return { stops: true, text: 'The cluster would lose quorum: writes would fail and no pods would be replaced.' };
  const roles = listRoles(mesh, peer);
  return {
    stops: false,
    text: `The cluster would keep running${roles.length ? `; other peers would take over ${roles.join(', ')}` : ''}.`,
  };
}

/** Returns the problems of the mesh's machines and backups. */
export function listMeshProblems(mesh) {
  const ofPeers = listMachines(mesh).flatMap((peer) =>
    (peer.troubles ?? []).map((t) => ({ level: judgePeer(peer), title: `${peer.name}: ${t.message}`, remedy: t.remedy })),
  );
  return mesh.backups?.problem
    ? [...ofPeers, { level: 'busy', title: 'Backups are failing', detail: mesh.backups.problem }]
    : ofPeers;
}
