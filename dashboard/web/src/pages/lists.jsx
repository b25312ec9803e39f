// The pages that list objects and kinds.
import { useState } from 'preact/hooks';
import { useCluster } from '../api/cluster.js';
import { formatPlural, matchWords } from '../decide/format.js';
import { Card, Check, Empty, Page, SearchField } from '../parts/basics.jsx';
import { ObjectTable } from '../parts/objecttable.jsx';
import { linkToList, replaceQuery } from '../router.js';

/** The kinds that run pods. */
export const workloadKinds = ['deployments.apps', 'statefulsets.apps', 'daemonsets.apps', 'cronjobs.batch', 'jobs.batch'];

/** Returns where a page looks, in words. */
export const describeScope = (namespace) => (namespace ? `In namespace ${namespace}` : 'In all namespaces');

/** Lists the objects of one kind. */
export function ListPage({ kind, query }) {
  const { namespace, can } = useCluster();
  const [wide, setWide] = useState(false);
  const tools = (
    <>
      <SearchField label="Filter by any column" value={query.filter} onChange={(filter) => replaceQuery({ filter })} />
      <SearchField label="Labels, e.g. app=web" value={query.labels} onChange={(labels) => replaceQuery({ labels })} />
      <Check label="All columns" checked={wide} onChange={setWide} />
    </>
  );
  return (
    <Page title={formatPlural(kind)} below={kind.namespaced ? describeScope(namespace) : 'Cluster-wide'}>
      {can('list', kind) ? (
        <Card flush actions={tools}>
          <ObjectTable
            list={{ kind, namespace, selectors: { labelSelector: query.labels } }}
            filter={query.filter?.trim()}
            wide={wide}
          />
        </Card>
      ) : (
        <Empty>You do not have permission to list {formatPlural(kind)} here.</Empty>
      )}
    </Page>
  );
}

/** Lists the workloads of all kinds of which there are any. */
export function WorkloadsPage() {
  const { kinds, namespace, can } = useCluster();
  const allowed = workloadKinds.map((id) => kinds.get(id)).filter((kind) => can('list', kind));
  return (
    <Page title="Workloads" below={describeScope(namespace)}>
      {allowed.map((kind, i) => {
        const all = (
          <a href={linkToList(kind)} aria-label={`Filter ${formatPlural(kind)}`}>
            Filter
          </a>
        );
        const frame = (content, { page, error }) =>
          (i === 0 || error || page?.rows.length > 0) && (
            <Card flush title={formatPlural(kind)} actions={all}>
              {content}
            </Card>
          );
        return <ObjectTable key={kind.id} list={{ kind, namespace }} limit={25} polled={i > 0} frame={frame} />;
      })}
    </Page>
  );
}

/** Lists all kinds that the user may list, by group; those of CustomResourceDefinitions too. */
export function KindsPage({ query }) {
  const { kinds, can } = useCluster();
  const matches = matchWords(query.filter ?? '');
  const shown = [...kinds.values()].filter((kind) => can('list', kind) && matches([kind.id, ...kind.shortNames].join(' ')));
  return (
    <Page
      title="All resources"
      below="All resource types that you can list in this cluster"
      actions={<SearchField label="Filter resource types" value={query.filter} onChange={(filter) => replaceQuery({ filter })} />}
    >
      {!shown.length && <Empty>No resource types found.</Empty>}
      <div class="kinds">
        {[...new Set(shown.map((kind) => kind.group))].map((group) => (
          <Card key={group} title={group || 'core'}>
            <ul>
              {shown
                .filter((kind) => kind.group === group)
                .map((kind) => (
                  <li>
                    <a href={linkToList(kind)}>{formatPlural(kind)}</a>
                  </li>
                ))}
            </ul>
          </Card>
        ))}
      </div>
    </Page>
  );
}
