// Editing and creating objects as YAML. Nothing is written before the server has tried it and the user has seen the result.
import { useEffect, useState } from 'preact/hooks';
import { parseAllDocuments, stringify } from 'yaml';
import { findKind, useCluster } from '../api/cluster.js';
import { fieldManager, formatPath, ifAbsent, request, requestJSON } from '../api/request.js';
import { count } from '../decide/format.js';
import { createPatch, findConflicts } from '../decide/mergepatch.js';
import { Card, Failure, Notice, useTask } from '../parts/basics.jsx';
import { announce } from '../parts/dialog.jsx';
import { linkToObject } from '../router.js';
import { Code } from './code.jsx';

const dialect = { version: '1.1' }; // as kubectl reads it
const example = 'apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: example\ndata:\n  greeting: hello\n';

/** Returns an object without the fields that only the server cares for. */
function stripObject({ apiVersion, kind, metadata: { managedFields, resourceVersion, generation, ...metadata }, ...rest }) {
  return { apiVersion, kind, metadata, ...rest };
}

const formatYAML = (object) =>
  object ? stringify(stripObject(object), { ...dialect, lineWidth: 0, indentSeq: false, aliasDuplicateObjects: false }) : '';

function parseObjects(text) {
  const documents = parseAllDocuments(text, dialect);
  const [error] = documents.flatMap((d) => d.errors);
  if (error) throw error;
  const objects = documents.map((d) => JSON.parse(JSON.stringify(d.toJS()))).filter(Boolean);
  if (!objects.length || objects.some((o) => !o.kind || !o.metadata?.name))
    throw new Error('Each object needs kind and metadata.name.');
  return objects;
}

/** Sends a patch, or only has it tried, and returns {after, warnings}. */
async function sendPatch(path, { body, type, dryRun }) {
  const response = await request(path, {
    method: 'PATCH',
    body,
    type,
    query: { fieldManager, fieldValidation: 'Strict', dryRun: dryRun && 'All' },
  });
  return { after: await response.json(), warnings: response.headers.get('Warning')?.replace(/299 - /g, '') };
}

/** Writes what the user has changed in base. Changes that others have made since stay; where they collide, it throws. */
async function writeEdit({ kind, base }, text, dryRun) {
  const path = formatPath(kind, base.metadata.namespace, base.metadata.name);
  const [original] = parseObjects(formatYAML(base));
  const [edited, ...others] = parseObjects(text);
  if (others.length) throw new Error('Only this object can be edited here.');
  const patch = createPatch(original, edited);
  const before = await requestJSON(path);
  const conflicts = before.metadata.uid === base.metadata.uid ? findConflicts(patch, base, before) : ['the whole object'];
  if (conflicts.length)
    throw new Error(`Someone else changed ${conflicts.join(', ')} while you were editing. Copy your changes, then click Reset.`);
  const body = { ...patch, metadata: { ...patch.metadata, resourceVersion: before.metadata.resourceVersion } };
  return [{ kind, before, ...(await sendPatch(path, { body, type: 'application/merge-patch+json', dryRun })) }];
}

/** Applies each object of a text on the server's side, one after the other. */
async function writeObjects({ kinds, namespace }, text, dryRun) {
  const changes = [];
  for (const body of parseObjects(text)) {
    const known = findKind(kinds, body);
    if (!known) throw new Error(`The cluster has no kind ${body.kind} in ${body.apiVersion}.`);
    const kind = { ...known, version: body.apiVersion?.split('/').at(-1) ?? known.version };
    const path = formatPath(kind, body.metadata.namespace || namespace || 'default', body.metadata.name);
    const before = await requestJSON(path).catch(ifAbsent(null));
    const isInNewNamespace = changes.some(
      (c) => !c.before && c.kind.id === 'namespaces' && c.after.metadata.name === body.metadata.namespace,
    );
    const untried = { after: body, warnings: 'Not validated: its namespace does not exist yet.' };
    const result =
      dryRun && isInNewNamespace ? untried : await sendPatch(path, { body, type: 'application/apply-patch+yaml', dryRun });
    changes.push({ kind, before, ...result });
  }
  return changes;
}

function Change({ change: { before, after, warnings } }) {
  const [original, text] = [formatYAML(before), formatYAML(after)];
  const name = `${after.kind} ${after.metadata.name}`;
  return (
    <>
      <h3 class="change">
        {name} {before ? (original === text ? 'is unchanged' : 'will be changed') : 'will be created'}
      </h3>
      {warnings && <Notice level="busy">{warnings}</Notice>}
      {original !== text && <Code label={`Changes to ${name}`} text={text} original={before ? original : undefined} />}
    </>
  );
}

/** Edits an object of a kind; without one, it creates objects. */
export default function Editor({ kind, object, readOnly }) {
  const cluster = useCluster();
  const [{ base, resets }, setBase] = useState({ base: object, resets: 0 });
  const [edited, setEdited] = useState(null);
  const [changes, setChanges] = useState(null);
  const task = useTask();
  const text = edited ?? (base ? formatYAML(base) : example);
  const write = (dryRun) => (base ? writeEdit({ kind, base }, text, dryRun) : writeObjects(cluster, text, dryRun));
  const resetTo = (base) => (setBase({ base, resets: resets + 1 }), setEdited(null), setChanges(null));
  const apply = async () => {
    const done = await write(false);
    announce(`Applied ${done.length > 1 ? count(done.length, 'object') : done[0].after.metadata.name}`);
    base ? resetTo(done[0].after) : (location.hash = linkToObject(done[0].kind, done[0].after.metadata));
  };
  useEffect(() => {
    const warn = (event) => edited !== null && event.preventDefault();
    addEventListener('beforeunload', warn);
    return () => removeEventListener('beforeunload', warn);
  }, [edited !== null]);
  const actions = changes ? (
    <>
      <button class="button" onClick={() => setChanges(null)}>
        Back to the editor
      </button>
      <button class="button primary" disabled={task.busy} onClick={() => task.run(apply)}>
        Apply
      </button>
    </>
  ) : (
    <>
      <button class="button" onClick={() => task.run(() => resetTo(object))}>
        {readOnly ? 'Reload' : 'Reset'}
      </button>
      {!readOnly && (
        <button
          class="button primary"
          disabled={task.busy || (base && edited === null)}
          onClick={() => task.run(async () => setChanges(await write(true)))}
        >
          Review changes
        </button>
      )}
    </>
  );
  return (
    <Card flush title={changes ? 'Preview (server-side dry run)' : 'YAML'} actions={actions}>
      <Failure error={task.error} />
      {changes?.map((change) => (
        <Change change={change} />
      ))}
      <div hidden={Boolean(changes)}>
        <Code key={resets} label="YAML" text={text} onChange={readOnly ? undefined : setEdited} />
      </div>
    </Card>
  );
}
