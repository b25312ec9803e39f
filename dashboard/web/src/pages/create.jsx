// The page for new objects.
import { useCluster } from '../api/cluster.js';
import { Lazy, Page } from '../parts/basics.jsx';

/** Loads the editor, which is a third of the dashboard. */
export const loadEditor = () => import('../heavy/editor.jsx');

/** Creates objects from YAML, as `kubectl apply --server-side` does. */
export function CreatePage() {
  const namespace = useCluster().namespace || 'default';
  return (
    <Page title="Create" below={`Paste one or more objects as YAML. Objects without a namespace are created in ${namespace}.`}>
      <Lazy load={loadEditor} />
    </Page>
  );
}
