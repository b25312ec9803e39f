// Lines of a log.
import { useLayoutEffect, useRef } from 'preact/hooks';
import { stripEscapes } from '../decide/format.js';

const clock = new Intl.DateTimeFormat([], { timeStyle: 'medium', hourCycle: 'h23' });

function formatTime(time) {
  const date = new Date(time);
  return Number.isNaN(date.getTime()) ? '' : clock.format(date);
}

/** Shows lines {id, time, origin, text}, and stays at their end unless the user has scrolled away. */
export function LogLines({ lines, empty }) {
  const box = useRef();
  const atEnd = useRef(true);
  useLayoutEffect(() => void (atEnd.current && box.current.scrollTo(0, box.current.scrollHeight)), [lines]);
  const onScroll = ({ target: t }) => (atEnd.current = t.scrollHeight - t.scrollTop - t.clientHeight < 24);
  return (
    <div class="console log" ref={box} role="log" aria-live="off" aria-label="Log" tabIndex={0} onScroll={onScroll}>
      {!lines.length && <p>{empty}</p>}
      {lines.map(({ id, time, origin, text }) => (
        <div key={id}>
          <time title={time}>{formatTime(time)}</time>
          {origin && <b>{origin}</b>}
          <span>{stripEscapes(text)}</span>
        </div>
      ))}
    </div>
  );
}

/** Has the browser save lines as a file. */
export function DownloadButton({ name, lines }) {
  const save = () => {
    const text = lines.map(({ time, origin, text }) => `${[time, origin, text].filter(Boolean).join(' ')}\n`);
    const href = URL.createObjectURL(new Blob(text, { type: 'text/plain' }));
    Object.assign(document.createElement('a'), { href, download: `${name}.log` }).click();
    URL.revokeObjectURL(href);
  };
  return (
    <button class="button" disabled={!lines.length} onClick={save}>
      Download
    </button>
  );
}
