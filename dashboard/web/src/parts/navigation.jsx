// The sidebar and the bar at the top. They offer only what the user may see.
import { useEffect, useState } from 'preact/hooks';
import { useCluster } from '../api/cluster.js';
import { signOut } from '../api/session.js';
import { formatPlural } from '../decide/format.js';
import { workloadKinds } from '../pages/lists.jsx';
import { linkToList } from '../router.js';
import { Select } from './basics.jsx';
import { Icon } from './icon.jsx';
import { Search } from './search.jsx';
import { ThemeButton } from './theme.jsx';

const groups = {
  Network: [
    'services',
    'ingresses.networking.k8s.io',
    'gateways.gateway.networking.k8s.io',
    'httproutes.gateway.networking.k8s.io',
  ],
  'Config and storage': ['configmaps', 'secrets', 'persistentvolumeclaims', 'horizontalpodautoscalers.autoscaling'],
  Cluster: ['nodes', 'namespaces', 'customresourcedefinitions.apiextensions.k8s.io'],
};
const shortTitles = {
  PersistentVolumeClaims: 'Volume claims',
  HorizontalPodAutoscalers: 'Autoscalers',
  CustomResourceDefinitions: 'Custom resources',
};

/** Returns the pages that the user may see, as {title, href, icon}. */
function listPages({ kinds, can, canGet }) {
  const mayList = (id) => can('list', kinds.get(id));
  return [
    { title: 'Overview', href: '#/', icon: 'overview' },
    canGet('/mesh/v1/status') && { title: 'Cluster status', href: '#/mesh', icon: 'mesh' },
    workloadKinds.some(mayList) && { title: 'Workloads', href: '#/workloads', icon: 'workloads' },
    mayList('pods') && { title: 'Pods', href: '#/r/pods', icon: 'pod' },
    mayList('events') && { title: 'Events', href: '#/events', icon: 'events' },
    can('get', kinds.get('pods'), { subresource: 'log' }) && { title: 'Logs', href: '#/logs', icon: 'logs' },
    { title: 'All resources', href: '#/kinds', icon: 'kinds' },
  ].filter(Boolean);
}

/** The links to pages and to the usual kinds. On a phone it shows while it is open. */
export function Sidebar({ route: { parts }, open, onClose }) {
  const cluster = useCluster();
  const { user, kinds, can } = cluster;
  const current = workloadKinds.includes(parts[1]) ? '#/workloads' : `#/${parts.slice(0, 2).join('/')}`;
  const Link = ({ title, href, icon }) => (
    <a href={href} aria-current={href === current ? 'page' : undefined} onClick={onClose}>
      {icon && <Icon name={icon} />}
      {title}
    </a>
  );
  return (
    <nav class={`sidebar ${open ? 'open' : ''}`} aria-label="Main" onKeyDown={(e) => e.key === 'Escape' && onClose()}>
      <div class="brand">
        <img src="assets/logo.svg" alt="" />
        Skein
      </div>
      <div class="links">
        {listPages(cluster).map(Link)}
        {Object.entries(groups).map(([title, ids]) => {
          const allowed = ids.map((id) => kinds.get(id)).filter((kind) => can('list', kind));
          const links = allowed.map((kind) =>
            Link({ title: shortTitles[formatPlural(kind)] ?? formatPlural(kind), href: linkToList(kind) }),
          );
          return (
            links.length > 0 && (
              <div role="group" aria-label={title}>
                <p aria-hidden="true">{title}</p>
                {links}
              </div>
            )
          );
        })}
      </div>
      <div class="user">
        <span title={user.username}>{user.username.replace(/^system:serviceaccount:/, '')}</span>
        <ThemeButton />
        <button class="button quiet square" aria-label="Sign out" title="Sign out" onClick={signOut}>
          <Icon name="out" />
        </button>
      </div>
    </nav>
  );
}

/** The choice of a namespace, the search, which / and Ctrl-K open, and the way to new objects. */
export function TopBar({ menuOpen, onMenu, scope, onScope }) {
  const cluster = useCluster();
  const { namespaces, clusterWide, kinds, can } = cluster;
  const [searching, setSearching] = useState(false);
  useEffect(() => {
    const openAtKey = (event) => {
      const isTyping = event.target.closest('input, textarea, select, [contenteditable]');
      if (isTyping || !(event.key === '/' || (event.key === 'k' && (event.ctrlKey || event.metaKey)))) return;
      event.preventDefault();
      setSearching(true);
    };
    addEventListener('keydown', openAtKey);
    return () => removeEventListener('keydown', openAtKey);
  }, []);
  const options = [...(clusterWide ? [['', 'All namespaces']] : []), ...new Set([...namespaces, scope].filter(Boolean))];
  return (
    <header class="topbar">
      <button class="button quiet square menu" aria-label="Menu" aria-expanded={menuOpen} onClick={onMenu}>
        <Icon name={menuOpen ? 'close' : 'menu'} />
      </button>
      <Select label="Namespace" value={scope} options={options} onChange={onScope} />
      <button class="button search-button" aria-label="Search everything" onClick={() => setSearching(true)}>
        <Icon name="search" />
        <span>Search everything</span>
        <kbd aria-hidden="true">/</kbd>
      </button>
      {[...kinds.values()].some((kind) => can('create', kind)) && (
        <a class="button create" href="#/create" aria-label="Create">
          <Icon name="plus" />
          <span>Create</span>
        </a>
      )}
      {searching && <Search pages={listPages(cluster)} onClose={() => setSearching(false)} />}
    </header>
  );
}
