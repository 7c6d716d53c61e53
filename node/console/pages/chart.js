// Two lines over time, drawn by uPlot. Their latest values stand above them as text, so nothing needs a pointer.

import { html, useEffect, useRef } from './view.js';
import { perSecond, remember } from './history.js';
import UPlot from './vendor/uplot.js';
import { clock, count } from './words.js';

const HEIGHT = 130;
/** The time axis shows at least so many seconds. */
const SHORTEST = 60;
/** They differ in more than their colour; style.css draws the same in the legend. */
const STROKES = [
  ['--accent', []],
  ['--warning', [5, 3]],
];
const SHORT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });

/** Looked up for each drawing, because the theme may change. */
const colour = (name) => () => getComputedStyle(document.body).getPropertyValue(name);

function options(width) {
  const axis = { stroke: colour('--quiet'), grid: { stroke: colour('--line'), width: 1 }, ticks: { show: false } };
  return {
    width,
    height: HEIGHT,
    padding: [10, 30, 0, 0],
    legend: { show: false },
    cursor: { show: false },
    scales: {
      x: { range: ({ data: [times] }) => (times.length > 0 ? [Math.min(times[0], times.at(-1) - SHORTEST), times.at(-1)] : [null, null]) },
      y: { range: (_plot, _least, most) => [0, Math.max(2, most * 1.1)] },
    },
    axes: [
      { ...axis, size: 24, space: 90, values: (_plot, ticks) => ticks.map((at) => clock(at * 1000)) },
      { ...axis, size: 46, space: 24, values: (_plot, ticks) => ticks.map(SHORT.format) },
    ],
    series: [{}, ...STROKES.map(([name, dash]) => ({ stroke: colour(name), dash, width: 2, points: { show: false } }))],
  };
}

/** `lines`: two numbers by name, as they were `at` that time. With `counters`, their growth in a second is shown. */
export function Chart({ title, at, lines, counters }) {
  const [box, plot, history] = [useRef(), useRef(), useRef([])];
  history.current = remember(history.current, { at, values: Object.values(lines) });
  const samples = counters ? perSecond(history.current) : history.current;
  useEffect(() => {
    const drawn = new UPlot(options(box.current.clientWidth), [[], [], []], box.current);
    const sizes = new ResizeObserver(([{ contentRect }]) => drawn.setSize({ width: contentRect.width, height: HEIGHT }));
    sizes.observe(box.current);
    plot.current = drawn;
    return () => {
      sizes.disconnect();
      drawn.destroy();
    };
  }, []);
  useEffect(() => {
    plot.current.setData([samples.map((one) => one.at / 1000), ...STROKES.map((_, line) => samples.map((one) => one.values[line]))]);
  }, [history.current]);
  const latest = (samples.at(-1)?.values ?? []).map((value) => value && count(Number(value.toFixed(value < 10 ? 1 : 0))));
  return html`<figure class="chart" aria-label=${title}>
    <figcaption>
      <strong>${title}</strong>
      ${Object.keys(lines).map((name, line) => html`<span>${name}: ${latest[line] ?? '–'}</span>`)}
    </figcaption>
    <div ref=${box} aria-hidden="true" />
  </figure>`;
}
