// Curves over time, by uPlot.
import { useEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import { formatBytes } from '../decide/format.js';
import { useTheme } from '../parts/theme.jsx';

const height = 140;
const binarySteps = Array.from({ length: 44 }, (_, i) => 2 ** i);

function formatTime(seconds, span) {
  return new Date(seconds * 1000).toLocaleString([], {
    weekday: span > 86400 ? 'short' : undefined,
    hour: '2-digit',
    minute: '2-digit',
    hourCycle: 'h23',
  });
}

function configurePlot(element, { lines, format, onPoint }) {
  const style = getComputedStyle(element);
  const color = (name) => style.getPropertyValue(`--${name}`);
  const axis = {
    stroke: color('muted'),
    font: `11px ${style.fontFamily}`,
    ticks: { show: false },
    grid: { stroke: color('line'), width: 1 },
  };
  const isBytes = format(1).startsWith(formatBytes(1));
  return {
    width: element.clientWidth,
    height,
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    scales: { y: { range: (_, __, max) => [0, max * 1.15 || (isBytes ? 1024 : 0.001)] } },
    axes: [
      {
        ...axis,
        size: 24,
        space: 70,
        grid: { show: false },
        values: (plot, ticks) => ticks.map((t) => formatTime(t, plot.scales.x.max - plot.scales.x.min)),
      },
      { ...axis, size: 62, incrs: isBytes ? binarySteps : undefined, values: (_, ticks) => ticks.map(format) },
    ],
    series: [
      {},
      ...lines.map((_, i) => ({
        stroke: color(`curve-${i}`),
        fill: `${color(`curve-${i}`)}22`,
        width: 1.5,
        dash: i ? [4, 3] : undefined,
        points: { show: false },
      })),
    ],
    hooks: { setCursor: [(plot) => onPoint(plot.cursor.idx)] },
  };
}

/** Draws lines, which are [name, {times, values}], and tells the values under the pointer. */
export default function Chart({ title, lines, format }) {
  const [element, plot] = [useRef(), useRef()];
  const [point, onPoint] = useState(null);
  const theme = useTheme();
  const data = [lines[0][1].times, ...lines.map(([, series]) => series.values)];
  useEffect(() => {
    const box = element.current;
    plot.current = new uPlot(configurePlot(box, { lines, format, onPoint }), data, box);
    const observer = new ResizeObserver(() => plot.current.setSize({ width: box.clientWidth, height }));
    observer.observe(box);
    return () => (observer.disconnect(), plot.current.destroy());
  }, [theme, lines.length]);
  useEffect(() => plot.current.setData(data), [lines[0][1]]);
  const tell = ([name, { values }]) => `${name} ${values[point] == null ? '–' : format(values[point])}`;
  return (
    <>
      <div
        ref={element}
        role="img"
        aria-label={`${title}: at most ${format(Math.max(...data.slice(1).flat()))} in this time range`}
      />
      {point != null && <p class="chart-point">{[formatTime(data[0][point], 0), ...lines.map(tell)].join(' · ')}</p>}
    </>
  );
}
