// The frame around all pages: it finds out what there is and what the user may see.
import { useEffect, useErrorBoundary, useRef, useState } from 'preact/hooks';
import { bindRules, Cluster, readKinds, readNamespaces, readOwnNamespaces, useRules } from './api/cluster.js';
import { useLive } from './api/live.js';
import { request } from './api/request.js';
import { readFirstNamespace } from './api/session.js';
import { isAllowed } from './decide/rights.js';
import { ObjectPage } from './object/page.jsx';
import { CreatePage } from './pages/create.jsx';
import { EventsPage } from './pages/events.jsx';
import { KindsPage, ListPage, WorkloadsPage } from './pages/lists.jsx';
import { LogsPage } from './pages/logsearch.jsx';
import { MeshPage } from './pages/mesh.jsx';
import { OverviewPage } from './pages/overview.jsx';
import { Empty, Failure, Loading, Notice, Page } from './parts/basics.jsx';
import { Toasts } from './parts/dialog.jsx';
import { Sidebar, TopBar } from './parts/navigation.jsx';
import { replaceQuery, useRoute } from './router.js';

const pages = new Map(
  Object.entries({
    '': OverviewPage,
    mesh: MeshPage,
    workloads: WorkloadsPage,
    events: EventsPage,
    logs: LogsPage,
    kinds: KindsPage,
    create: CreatePage,
  }),
);

function Content({ route: { parts, query }, kinds }) {
  const [error] = useErrorBoundary();
  const [first, id, namespace, name] = parts;
  const [Known, kind] = [pages.get(first), first === 'r' && kinds.get(id)];
  if (error)
    return (
      <Page title="This page failed to load">
        <Failure error={error} />
      </Page>
    );
  if (Known) return <Known query={query} />;
  if (kind && name) return <ObjectPage kind={kind} namespace={kind.namespaced ? namespace : ''} name={name} tab={query.tab} />;
  if (kind) return <ListPage kind={kind} query={query} />;
  return (
    <Page title="Not found">
      <Empty>There is no page or resource type at this address.</Empty>
    </Page>
  );
}

/** Tells when the peer cannot be reached, or is cut off from the quorum. */
function ReadinessBanner() {
  const { error } = useLive(async (signal) => (await request('/readyz', { signal })).text(), 'ready', 10_000);
  if (!error || error.code < 500) return null;
  return (
    <Notice level="bad">
      {error.code === 500
        ? 'This peer cannot reach a quorum or is not ready. The data shown may be out of date, and changes may fail.'
        : 'The peer is not responding. The data shown may be out of date. Retrying…'}
    </Notice>
  );
}

/** Returns the namespace that lists show ('' for all; undefined until it is known) and its setter. */
function useScope(route, { own, clusterWide }) {
  const [chosen, setChosen] = useState(sessionStorage.getItem('skein.namespace') ?? readFirstNamespace());
  const choose = (namespace) => {
    sessionStorage.setItem('skein.namespace', namespace);
    setChosen(namespace);
  };
  useEffect(() => void (route.query.ns && choose(route.query.ns)), [route.query.ns]);
  const scope = route.query.ns || chosen || (clusterWide ? '' : own && (own[0] ?? 'default'));
  return [scope, (namespace) => (choose(namespace), replaceQuery({ ns: namespace }))];
}

/** Shows the dashboard to a user who is signed in. */
export function Shell({ user }) {
  const route = useRoute();
  const [menuOpen, setMenuOpen] = useState(false);
  const main = useRef();
  const kinds = useLive(readKinds, 'kinds', 60_000);
  const namespaces = useLive(readNamespaces, 'namespaces', 30_000).value ?? [];
  const everywhere = useRules('');
  const clusterWide = everywhere.value && isAllowed(everywhere.value, { verb: 'list', group: '', resource: 'pods' });
  const own = useLive((signal) => clusterWide === false && readOwnNamespaces(signal), [clusterWide], 60_000).value || undefined;
  const [scope, setScope] = useScope(route, { own, clusterWide });
  const ofObject = route.parts[3] && route.parts[2] !== '-' ? route.parts[2] : '';
  const namespace = ofObject || scope;
  const here = useRules(namespace ?? '');
  const place = route.parts.join('/');
  useEffect(() => {
    setMenuOpen(false);
    main.current?.focus({ preventScroll: true }); // screen readers begin at the new page
    scrollTo(0, 0);
  }, [place]);
  if (!kinds.value || !everywhere.value || namespace === undefined) {
    const error = kinds.error ?? everywhere.error;
    return <main class="login">{error ? <Failure error={error} /> : <Loading />}</main>;
  }
  const cluster = {
    user,
    kinds: kinds.value,
    namespaces,
    namespace,
    clusterWide,
    ...bindRules(everywhere.value, here.value ?? everywhere.value),
  };
  return (
    <Cluster.Provider value={cluster}>
      <button class="skip button" onClick={() => main.current.focus()}>
        Skip to content
      </button>
      <div class="shell">
        <Sidebar route={route} open={menuOpen} onClose={() => setMenuOpen(false)} />
        <div class="column">
          <TopBar
            menuOpen={menuOpen}
            onMenu={() => setMenuOpen(!menuOpen)}
            scope={ofObject || scope}
            onScope={(name) => (ofObject && (location.hash = `#/r/${route.parts[1]}`), setScope(name))}
          />
          <main ref={main} tabIndex={-1}>
            <ReadinessBanner />
            {here.value || here.error || clusterWide ? (
              <Content key={`${place} ${namespace}`} route={route} kinds={kinds.value} />
            ) : (
              <Loading />
            )}
          </main>
        </div>
      </div>
      <Toasts />
    </Cluster.Provider>
  );
}
