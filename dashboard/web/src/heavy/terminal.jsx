// A shell in a container: xterm.js over the WebSocket of pods/exec (KEP-4006).
import { FitAddon } from '@xterm/addon-fit';
import { Terminal } from '@xterm/xterm';
import { useEffect, useRef } from 'preact/hooks';
import { openSocket } from '../api/request.js';
import { nonce } from './nonce.js';

const channels = { stdin: 0, stdout: 1, status: 3, resize: 4 };
const command = ['sh', '-c', 'export TERM=xterm-256color; command -v bash >/dev/null && exec bash || exec sh'];

/** Opens the terminal in an element. xterm.js makes style elements meanwhile, and knows no nonce. */
function openWithNonce(terminal, element) {
  document.createElement = (name) =>
    Object.assign(Document.prototype.createElement.call(document, name), name === 'style' && { nonce });
  try {
    terminal.open(element);
  } finally {
    delete document.createElement;
  }
}

/** Joins a terminal with a shell. onEnd gets the reason of the end, in words. It returns the socket. */
function connectShell(terminal, { path, container, onEnd }) {
  const socket = openSocket(
    `${path}/exec`,
    { container, command, stdin: 'true', stdout: 'true', tty: 'true' },
    'v5.channel.k8s.io',
  );
  const send = (channel, text) => socket.readyState === WebSocket.OPEN && socket.send(new Blob([Uint8Array.of(channel), text]));
  const sendSize = () => send(channels.resize, JSON.stringify({ Width: terminal.cols, Height: terminal.rows }));
  let reason = 'Could not connect. Is the container running?';
  socket.binaryType = 'arraybuffer';
  socket.onopen = () => {
    reason = 'The connection was closed.';
    sendSize();
    terminal.focus();
  };
  socket.onmessage = ({ data }) => {
    const [channel, body] = [new Uint8Array(data)[0], new Uint8Array(data).subarray(1)];
    if (channel === channels.stdout) terminal.write(body);
    if (channel === channels.status && body.length)
      reason = JSON.parse(new TextDecoder().decode(body)).message ?? 'The shell has exited.';
  };
  socket.onclose = () => onEnd(reason);
  terminal.onData((text) => send(channels.stdin, text));
  terminal.onResize(sendSize);
  return socket;
}

/** Runs a shell in a container of the pod at path for as long as it is shown. */
export default function Shell({ screenReader, ...target }) {
  const element = useRef();
  useEffect(() => {
    const terminal = new Terminal({
      fontFamily: getComputedStyle(element.current).fontFamily,
      fontSize: 13,
      scrollback: 5000,
      screenReaderMode: screenReader,
      theme: { background: '#0b1117', foreground: '#d7e0e8' },
    });
    const fit = new FitAddon();
    terminal.loadAddon(fit);
    terminal.attachCustomKeyEventHandler((event) => !(event.key === 'Tab' && event.shiftKey)); // the way out for a keyboard
    openWithNonce(terminal, element.current);
    fit.fit();
    const observer = new ResizeObserver(() => fit.fit());
    observer.observe(element.current);
    const socket = connectShell(terminal, target);
    return () => {
      socket.onclose = null;
      socket.close();
      observer.disconnect();
      terminal.dispose();
    };
  }, []);
  return (
    <div class="console">
      <div class="terminal-box" ref={element} />
    </div>
  );
}
