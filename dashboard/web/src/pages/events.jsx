// Events, the newest first.
import { findKind, useCluster } from '../api/cluster.js';
import { useLive } from '../api/live.js';
import { formatPath, read } from '../api/request.js';
import { matchWords } from '../decide/format.js';
import { Age, Card, Check, Empty, Loaded, Page, SearchField, Status, Table } from '../parts/basics.jsx';
import { linkToObject, replaceQuery } from '../router.js';
import { describeScope } from './lists.jsx';

// The API sorts events by name, so the newest are only known among those that were read.
const maxRead = 1000;
const findTime = (e) => e.series?.lastObservedTime ?? e.lastTimestamp ?? e.eventTime ?? e.metadata.creationTimestamp;

/** Shows up to limit events that the fieldSelector selects. With ofOne they are of one object, which is not named. */
export function EventTable({ namespace, fieldSelector, filter = '', limit, ofOne }) {
  const { kinds } = useCluster();
  const live = useLive(
    (signal) => read(formatPath(kinds.get('events'), namespace), { query: { fieldSelector, limit: maxRead }, signal }),
    [namespace, fieldSelector],
  );
  const matches = matchWords(filter);
  const Row = (event) => {
    const { involvedObject: object, type, reason, message } = event;
    const [kind, times] = [findKind(kinds, object), event.series?.count ?? event.count];
    return (
      <tr key={event.metadata.uid}>
        <td>
          <Age of={findTime(event)} />
        </td>
        <td>
          <Status text={reason ?? type} level={type === 'Warning' ? 'busy' : 'plain'} />
          {type === 'Warning' && <span class="unseen"> (warning)</span>}
        </td>
        {!ofOne && <td class="muted">{object.kind}</td>}
        {!ofOne && <td>{kind && object.name ? <a href={linkToObject(kind, object)}>{object.name}</a> : object.name}</td>}
        <td class="wrap">
          {message}
          {times > 1 && <span class="muted"> ({times} times)</span>}
        </td>
      </tr>
    );
  };
  return (
    <Loaded live={live}>
      {({ items, metadata }) => {
        const events = items
          .filter((e) => matches(`${e.reason} ${e.involvedObject.name} ${e.message}`))
          .sort((a, b) => Date.parse(findTime(b)) - Date.parse(findTime(a)));
        return (
          <>
            {events.length ? (
              <Table label="Events" heads={['Age', 'Reason', ...(ofOne ? [] : ['Kind', 'Name']), 'Message']}>
                {events.slice(0, limit).map(Row)}
              </Table>
            ) : (
              <Empty>No events in the last hour.</Empty>
            )}
            {metadata.continue && (
              <p class="pager">
                Only the first {maxRead} events by name were loaded, so newer ones may be missing. Select a namespace, or search
                all events in <a href="#/logs?source=event">Logs</a>.
              </p>
            )}
          </>
        );
      }}
    </Loaded>
  );
}

/** Shows the events of a namespace, or of all. */
export function EventsPage({ query }) {
  const { namespace } = useCluster();
  const tools = (
    <>
      <SearchField label="Filter events" value={query.filter} onChange={(filter) => replaceQuery({ filter })} />
      <Check
        label="Only warnings"
        checked={Boolean(query.warnings)}
        onChange={(on) => replaceQuery({ warnings: on && 'only' })}
      />
    </>
  );
  return (
    <Page title="Events" below={`${describeScope(namespace)}, latest 100`}>
      <Card flush actions={tools}>
        <EventTable namespace={namespace} fieldSelector={query.warnings && 'type=Warning'} filter={query.filter} limit={100} />
      </Card>
    </Page>
  );
}
