// The tab with a shell. It waits for a click: a link alone must not run anything in a pod.
import { useState } from 'preact/hooks';
import { Card, Check, Empty, Lazy, Notice, Select } from '../parts/basics.jsx';
import { listContainers } from './logs.jsx';

const loadTerminal = () => import('../heavy/terminal.jsx');

/** Offers a shell in a container of the pod at path. */
export function TerminalTab({ object, path }) {
  const containers = listContainers(object);
  const [container, setContainer] = useState(containers[0]);
  const [screenReader, setScreenReader] = useState(false);
  const [shells, setShells] = useState(0);
  const [ended, setEnded] = useState('');
  const actions = (
    <>
      {containers.length > 1 && <Select label="Container" value={container} options={containers} onChange={setContainer} />}
      <Check label="Screen reader mode" checked={screenReader} onChange={setScreenReader} />
      <button class="button primary" onClick={() => (setEnded(''), setShells(shells + 1))}>
        {shells ? 'Start another shell' : 'Start a shell'}
      </button>
      <span class="muted">Press Shift+Tab to leave the terminal.</span>
    </>
  );
  return (
    <Card flush actions={actions}>
      {ended && <Notice>{ended}</Notice>}
      {shells ? (
        <Lazy key={shells} load={loadTerminal} path={path} container={container} screenReader={screenReader} onEnd={setEnded} />
      ) : (
        <Empty>Runs bash or sh in the container {container}.</Empty>
      )}
    </Card>
  );
}
