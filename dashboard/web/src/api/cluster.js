// What the cluster serves, and what of it the user may do.
import { createContext } from 'preact';
import { useContext } from 'preact/hooks';
import { isAllowed, isPathAllowed } from '../decide/rights.js';
import { useLive } from './live.js';
import { ifAbsent, read, requestJSON } from './request.js';

/** Holds {user, kinds, namespaces, namespace, can, canGet, clusterWide} for all pages. */
export const Cluster = createContext();

/** Returns the value of Cluster. */
export const useCluster = () => useContext(Cluster);

/** Returns the user of the session: {username, groups}. */
export async function readUser() {
  const body = { apiVersion: 'authentication.k8s.io/v1', kind: 'SelfSubjectReview' };
  return (await requestJSON('/apis/authentication.k8s.io/v1/selfsubjectreviews', { method: 'POST', body })).status.userInfo;
}

/** Returns all kinds in their preferred versions, by their id: "pods", "deployments.apps". */
export async function readKinds(signal) {
  const accept = 'application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList';
  const lists = await Promise.all(['/api', '/apis'].map((path) => requestJSON(path, { accept, signal })));
  const kinds = new Map();
  for (const { metadata, versions } of lists.flatMap((list) => list.items ?? [])) {
    const group = metadata.name ?? '';
    for (const { version, resources = [] } of versions) {
      for (const { resource, responseKind, scope, verbs, shortNames = [], subresources = [] } of resources) {
        const id = group ? `${resource}.${group}` : resource;
        if (kinds.has(id) || !verbs?.includes('list') || group.endsWith('metrics.k8s.io')) continue;
        const scalable = subresources.some((s) => s.subresource === 'scale');
        kinds.set(id, {
          id,
          group,
          version,
          resource,
          verbs,
          shortNames,
          scalable,
          name: responseKind?.kind ?? resource,
          namespaced: scope === 'Namespaced',
        });
      }
    }
  }
  return kinds;
}

/** Returns the kind that a reference {apiVersion, kind} names, or undefined. */
export function findKind(kinds, { apiVersion = 'v1', kind }) {
  const group = apiVersion.includes('/') ? apiVersion.split('/')[0] : '';
  return [...kinds.values()].find((k) => k.name === kind && k.group === group);
}

/** Returns the user's rules in a namespace; for '', those that hold in all: no namespace is called "-". */
async function readRules(namespace, signal) {
  const body = { apiVersion: 'authorization.k8s.io/v1', kind: 'SelfSubjectRulesReview', spec: { namespace: namespace || '-' } };
  return (await requestJSON('/apis/authorization.k8s.io/v1/selfsubjectrulesreviews', { method: 'POST', body, signal })).status;
}

/** Returns useLive of the user's rules in a namespace. */
export const useRules = (namespace) => useLive((signal) => readRules(namespace, signal), namespace, 30_000);

/** Returns can(verb, kind, {subresource, name}) and canGet(path), from the rules in all namespaces and those in the present one. */
export function bindRules(everywhere, here) {
  return {
    can: (verb, kind, more) =>
      Boolean(kind) && isAllowed(kind.namespaced ? here : everywhere, { verb, ...kind, name: '', ...more }),
    canGet: (path) => isPathAllowed(everywhere, path),
  };
}

/** Returns the names of all namespaces or, for who may not list them, of those with a RoleBinding for the user. */
export async function readNamespaces(signal) {
  const accept = 'application/json;as=Table;g=meta.k8s.io;v=v1';
  const table = await read('/api/v1/namespaces', { accept, query: { includeObject: 'None' }, signal }).catch(ifAbsent(null));
  return table ? table.rows.map((row) => row.cells[0]) : readOwnNamespaces(signal);
}

/** Returns the namespaces with a RoleBinding for the user. */
export async function readOwnNamespaces(signal) {
  return (await requestJSON('/mesh/v1/own-namespaces', { signal }).catch(ifAbsent({ namespaces: [] }))).namespaces;
}

/** Returns useLive of what `skein status` shows; its value is null for a user who may not see it. */
export function useMesh() {
  const allowed = useCluster().canGet('/mesh/v1/status');
  return useLive((signal) => (allowed ? requestJSON('/mesh/v1/status', { signal }).catch(ifAbsent(null)) : null), allowed, 2000);
}
