// Parts of an object's summary: containers, conditions, data.
import { useState } from 'preact/hooks';
import { Age, Card, Check, Status, Table } from '../parts/basics.jsx';

const formatResources = (amounts = {}) =>
  Object.entries(amounts)
    .map(([name, amount]) => `${name} ${amount}`)
    .join(', ') || '–';

/** Lists the containers of a pod with their states. */
export function Containers({ pod: { spec, status } }) {
  const statuses = [...(status.initContainerStatuses ?? []), ...(status.containerStatuses ?? [])];
  return (
    <Card flush title="Containers">
      <Table label="Containers" heads={['Name', 'State', 'Restarts', 'Image', 'Requests', 'Limits']}>
        {[...(spec.initContainers ?? []), ...spec.containers].map(({ name, image, resources }) => {
          const { state = {}, lastState, ready, restartCount = 0 } = statuses.find((s) => s.name === name) ?? {};
          const [stopped, last] = [state.waiting ?? state.terminated, lastState?.terminated];
          return (
            <tr key={name}>
              <th scope="row">{name}</th>
              <td class="wrap">
                {state.running ? (
                  <Status text={ready ? 'Running' : 'Running, not ready'} level={ready ? 'good' : 'busy'} />
                ) : (
                  <Status text={stopped?.reason ?? 'Pending'} />
                )}
                {stopped?.message && <p class="muted">{stopped.message}</p>}
              </td>
              <td>
                {restartCount}
                {last && (
                  <span class="muted">
                    {' '}
                    (last: {last.reason}, exit code {last.exitCode})
                  </span>
                )}
              </td>
              <td>{image}</td>
              <td>{formatResources(resources?.requests)}</td>
              <td>{formatResources(resources?.limits)}</td>
            </tr>
          );
        })}
      </Table>
    </Card>
  );
}

/** Lists the conditions of any object that has some. */
export function Conditions({ conditions }) {
  if (!Array.isArray(conditions) || !conditions.length) return null;
  return (
    <Card flush title="Conditions">
      <Table label="Conditions" heads={['Type', 'Status', 'Since', 'Reason', 'Message']}>
        {conditions.map((c) => (
          <tr>
            <th scope="row">{c.type}</th>
            <td>{c.status}</td>
            <td>
              <Age of={c.lastTransitionTime} />
            </td>
            <td>{c.reason ?? '–'}</td>
            <td class="wrap">{c.message ?? '–'}</td>
          </tr>
        ))}
      </Table>
    </Card>
  );
}

/** Shows the data of a ConfigMap; those of a Secret only on request. */
export function Data({ data = {}, isSecret }) {
  const [revealed, setRevealed] = useState(false);
  const decode = (value) => new TextDecoder().decode(Uint8Array.from(atob(value), (c) => c.charCodeAt(0)));
  const show = (value) => (!isSecret ? value : revealed ? decode(value) : '••••••••');
  return (
    <Card title="Data" actions={isSecret && <Check label="Show values" checked={revealed} onChange={setRevealed} />}>
      <dl class="data">
        {Object.entries(data).map(([key, value]) => (
          <div key={key}>
            <dt>{key}</dt>
            <dd>
              <pre>{show(value)}</pre>
            </dd>
          </div>
        ))}
      </dl>
    </Card>
  );
}
