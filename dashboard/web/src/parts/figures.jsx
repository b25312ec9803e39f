// The figures beside an object.
import { useState } from 'preact/hooks';
import { readFigures } from '../api/figures.js';
import { useLive } from '../api/live.js';
import { formatBytes, formatCores } from '../decide/format.js';
import { Card, Failure, Lazy, Select } from './basics.jsx';

const ranges = [
  [900, '15 minutes'],
  [3600, '1 hour'],
  [21600, '6 hours'],
  [86400, '1 day'],
  [172800, '2 days'],
];
const formatRate = (bytes) => `${formatBytes(bytes)}/s`;
const loadChart = () => import('../heavy/chart.jsx');

/** A small curve; the number beside it speaks for it. */
export function Sparkline({ values }) {
  const top = Math.max(0.001, ...values);
  const toPoint = (v, i) =>
    v == null ? '' : `${values[i - 1] == null ? 'M' : 'L'}${(i * 60) / (values.length - 1)} ${17 - (v / top) * 16}`;
  return (
    <svg class="sparkline" viewBox="0 0 60 18" aria-hidden="true">
      <path d={values.map(toPoint).join('')} />
    </svg>
  );
}

/** One figure: its newest value, and the curves of its lines {name: series} if there are any. */
function Figure({ title, lines = {}, now, format }) {
  const drawn = Object.entries(lines).filter(([, series]) => series);
  const newest = drawn.map(([, series]) => series.values.at(-1)).filter((v) => v != null);
  const value = now ?? (newest.length ? newest.reduce((a, b) => a + b) : null);
  return (
    <figure>
      <figcaption>
        <span>{title}</span>
        <strong>{value == null ? '–' : format(value)}</strong>
      </figcaption>
      {now == null && (
        <div class="chart">
          {drawn.length ? (
            <Lazy load={loadChart} title={title} lines={drawn} format={format} />
          ) : (
            <p class="empty">No data in this time range.</p>
          )}
        </div>
      )}
    </figure>
  );
}

/** The usage of a subject (see readFigures). Where the cluster tells none, it shows nothing. */
export function Figures({ subject, title = 'Usage' }) {
  const [seconds, setSeconds] = useState(900);
  const { value, error } = useLive(
    (signal) => readFigures(subject, seconds, signal),
    [subject.kind.id, subject.namespace, subject.name, seconds],
    15_000,
  );
  const [wasShown, setWasShown] = useState(false); // the choice of a range keeps its focus
  const { history = wasShown ? {} : undefined, now } = value ?? {};
  if (now) {
    return (
      <Card title={`${title} (current)`}>
        <div class="figures">
          <Figure title="CPU" now={now.cpu} format={formatCores} />
          <Figure title="Memory" now={now.memory} format={formatBytes} />
        </div>
      </Card>
    );
  }
  if (!history) return null;
  return (
    <Card
      title={title}
      actions={
        <Select
          label="Time range"
          value={seconds}
          options={ranges}
          onChange={(v) => (setWasShown(true), setSeconds(Number(v)))}
        />
      }
    >
      <Failure error={error} />
      <div class="figures">
        <Figure title="CPU" lines={{ CPU: history.cpu }} format={formatCores} />
        <Figure title="Memory" lines={{ Memory: history.memory }} format={formatBytes} />
        {history.received && (
          <Figure title="Network, in and out" lines={{ In: history.received, Out: history.sent }} format={formatRate} />
        )}
      </div>
    </Card>
  );
}
