// The search over everything: pages, kinds, and the names of all objects that the user may list.
import { useEffect, useMemo, useState } from 'preact/hooks';
import { useCluster } from '../api/cluster.js';
import { mapBounded, sleep } from '../api/live.js';
import { scanTable } from '../api/tables.js';
import { count, formatPlural, matchWords } from '../decide/format.js';
import { linkToList, linkToObject } from '../router.js';
import { Dialog } from './dialog.jsx';
import { Icon } from './icon.jsx';

const hitsOfKind = 5;
const maxHits = 40;
const firstKinds = [
  'deployments.apps',
  'statefulsets.apps',
  'daemonsets.apps',
  'services',
  'pods',
  'namespaces',
  'nodes',
  'configmaps',
];

/** Returns the hits in one kind. A word may also be the kind's name: "svc shop". */
async function searchKind(list, { text, cache }, signal) {
  const { kind, namespace } = list;
  const words = text.toLowerCase().split(/\s+/);
  const names = [kind.name.toLowerCase(), kind.resource, ...kind.shortNames];
  const search = words.filter((word) => words.length === 1 || !names.includes(word)).join(' ');
  const matches = matchWords(search);
  const { rows, more } = await scanTable(
    list,
    { wanted: (row) => matches(String(row.by.Name ?? row.cells[0])), limit: hitsOfKind, cache },
    signal,
  );
  const hits = rows.map(({ meta }) => ({
    title: meta.name,
    note: [kind.name, meta.namespace].filter(Boolean).join(' · '),
    href: linkToObject(kind, meta),
  }));
  return more
    ? [...hits, { title: `More ${formatPlural(kind)}…`, note: 'List', href: linkToList(kind, { filter: search, ns: namespace }) }]
    : hits;
}

/** Returns {hits, done, failed} for a text; the hits come kind by kind. */
function useObjectHits(text, kinds, namespace) {
  const cache = useMemo(() => new Map(), []);
  const [state, setState] = useState({});
  useEffect(() => {
    const life = new AbortController();
    const rank = (kind) => (firstKinds.includes(kind.id) ? firstKinds.indexOf(kind.id) : firstKinds.length);
    const searched = kinds
      .filter((kind) => kind.resource !== 'events' && kind.id !== 'componentstatuses')
      .sort((a, b) => rank(a) - rank(b));
    const [found, failed] = [[], []];
    const show = (done) => life.signal.aborted || setState({ text, hits: found.flat(), done, failed });
    const search = async (kind) => {
      found[searched.indexOf(kind)] = await searchKind({ kind, namespace }, { text, cache }, life.signal).catch(
        () => (failed.push(kind), []),
      );
      show(false);
    };
    if (text.length > 1)
      sleep(200, life.signal).then(() => life.signal.aborted || mapBounded(searched, 4, search).then(() => show(true)));
    return () => life.abort();
  }, [text]);
  return state.text === text ? state : { hits: [], done: text.length < 2, failed: [] };
}

/** The dialog of the search: a combobox with its list. */
export function Search({ pages, onClose }) {
  const { kinds, can, namespace, clusterWide } = useCluster();
  const [text, setText] = useState('');
  const [active, setActive] = useState(0);
  const listable = [...kinds.values()].filter((kind) => can('list', kind));
  const objects = useObjectHits(text.trim(), listable, clusterWide ? '' : namespace);
  const matches = matchWords(text);
  const kindHits = text ? listable.filter((kind) => matches([kind.id, ...kind.shortNames].join(' '))).slice(0, hitsOfKind) : [];
  const hits = [
    ...pages.filter((page) => matches(page.title)).map((page) => ({ ...page, note: 'Page' })),
    ...kindHits.map((kind) => ({ title: formatPlural(kind), note: kind.group || 'Resource type', href: linkToList(kind) })),
    ...objects.hits,
  ].slice(0, maxHits);
  const open = (hit) => {
    location.hash = hit.href;
    onClose();
  };
  const onKeyDown = (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1, Enter: 0 }[event.key];
    if (step === undefined || !hits.length) return;
    event.preventDefault();
    step ? setActive((active + step + hits.length) % hits.length) : open(hits[active] ?? hits[0]);
  };
  useEffect(() => void document.getElementById(`hit-${active}`)?.scrollIntoView({ block: 'nearest' }), [active]);
  return (
    <Dialog label="Search everything" class="search" onClose={onClose}>
      <div class="search-field">
        <Icon name="search" />
        <input
          role="combobox"
          aria-label="Search"
          aria-expanded="true"
          aria-controls="hits"
          aria-activedescendant={hits[active] && `hit-${active}`}
          placeholder="Search objects, resource types and pages"
          spellcheck={false}
          autocapitalize="off"
          value={text}
          onInput={(e) => (setText(e.target.value), setActive(0))}
          onKeyDown={onKeyDown}
        />
      </div>
      <ul id="hits" role="listbox" aria-label="Results">
        {hits.map((hit, i) => (
          <li id={`hit-${i}`} role="option" aria-selected={i === active} onClick={() => open(hit)}>
            <span>{hit.title}</span>
            <small>{hit.note}</small>
          </li>
        ))}
      </ul>
      <p role="status">
        {objects.done ? count(hits.length, 'result') : 'Searching'} {clusterWide ? 'in all namespaces' : `in ${namespace}`}
        {objects.failed.length > 0 && `; not searched: ${objects.failed.map(formatPlural).join(', ')}`}
      </p>
    </Dialog>
  );
}
