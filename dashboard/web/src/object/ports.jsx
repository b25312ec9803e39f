// Links to the ports of a pod or Service that speak HTTP.
import { useState } from 'preact/hooks';
import { send } from '../api/request.js';
import { isLocal } from '../api/session.js';
import { Card, Check, Failure, useTask } from '../parts/basics.jsx';
import { Icon } from '../parts/icon.jsx';

/** Returns the TCP ports that a pod or Service declares, as {name, port}. */
function listPorts({ spec }) {
  const all = spec.ports ?? spec.containers?.flatMap((c) => c.ports ?? []) ?? [];
  return all.filter((p) => p.protocol === 'TCP').map((p) => ({ name: p.name, port: p.port ?? p.containerPort }));
}

/** Makes links to the ports of an object. */
export function Ports({ kind, object }) {
  const ports = listPorts(object);
  const [port, setPort] = useState(ports[0]?.port ?? '');
  const [tls, setTLS] = useState(false);
  const [links, setLinks] = useState({});
  const task = useTask();
  const submit = (event) => {
    event.preventDefault();
    task.run(async () => {
      const { namespace, name } = object.metadata;
      const response = await send('links', {
        method: 'POST',
        body: { namespace, name, resource: kind.resource, port: Number(port), tls },
      });
      setLinks({ ...links, [port]: (await response.json()).url });
    });
  };
  return (
    <Card title="Forward a port">
      <form class="actions" onSubmit={submit}>
        <input
          type="number"
          aria-label="Port"
          placeholder="Port"
          min="1"
          max="65535"
          required
          list="ports"
          value={port}
          onInput={(e) => setPort(e.target.value)}
        />
        <datalist id="ports">
          {ports.map((p) => (
            <option value={p.port}>{p.name}</option>
          ))}
        </datalist>
        <Check label="HTTPS" checked={tls} onChange={setTLS} />
        <button class="button" disabled={task.busy}>
          Create link
        </button>
        <span class="actions" role="status">
          {Object.entries(links).map(([number, url]) => (
            <a class="button primary" href={url} target="_blank" rel="noopener noreferrer">
              Open port {number}
              <Icon name="open" />
            </a>
          ))}
        </span>
      </form>
      <Failure error={task.error} />
      <p class="muted note">
        A link is valid for one hour and works only from this machine.
        {!isLocal && (
          <>
            {' '}
            The page runs in a sandbox without cookies. If it needs cookies, use <code>skein ui</code>.
          </>
        )}
      </p>
    </Card>
  );
}
