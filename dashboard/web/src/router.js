// The place in the dashboard is in the URL's fragment: #/r/KIND lists, #/r/KIND/NAMESPACE/NAME shows one.
// No address changes anything in the cluster: strangers may write links.
import { useEffect, useState } from 'preact/hooks';
import { formatQuery } from './api/request.js';

function parseRoute() {
  const [path, search] = location.hash.replace(/^#\/?/, '').split('?');
  const query = Object.fromEntries(new URLSearchParams(search));
  try {
    return { parts: path.split('/').map(decodeURIComponent), query };
  } catch {
    return { parts: ['unknown'], query };
  }
}

/** Returns the present place: {parts, query}. */
export function useRoute() {
  const [route, setRoute] = useState(parseRoute);
  useEffect(() => {
    const update = () => setRoute(parseRoute());
    addEventListener('hashchange', update);
    return () => removeEventListener('hashchange', update);
  }, []);
  return route;
}

/** Returns the address of the list of a kind. */
export const linkToList = (kind, query) => `#/r/${kind.id}${formatQuery(query)}`;

/** Returns the address of an object; "-" stands for no namespace. */
export function linkToObject(kind, { namespace, name }, tab) {
  return `#/r/${kind.id}/${encodeURIComponent((kind.namespaced && namespace) || '-')}/${encodeURIComponent(name)}${formatQuery({ tab })}`;
}

/** Changes parameters of the present address, without a step in the history. */
export function replaceQuery(changes) {
  location.replace((location.hash.split('?')[0] || '#/') + formatQuery({ ...parseRoute().query, ...changes }));
}
