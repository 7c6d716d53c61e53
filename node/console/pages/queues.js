// The list of queues.
//
// A page in name order costs the same however many queues there are. Totals and other orders need all of them: they come
// from a summary that the node keeps, and the list does not wait for it.

import { html, useRef } from './view.js';
import { Act, Actions } from './act.js';
import { queuePage, queueSummary } from './calls.js';
import { Chart } from './chart.js';
import { Figure, Nothing, Pager, Prefix, Problem, Table, numbers } from './elements.js';
import { useLive } from './live.js';
import { Queue } from './queue.js';
import { create } from './queue_actions.js';
import { replace, to } from './route.js';
import { bytes, count, several, span, staleness } from './words.js';

const PAGE_SIZE = 50;
/** How long messages may wait before it is odd that nobody takes them. */
const FORGOTTEN_MS = 60_000;
/** What the table can be sorted by. */
const COLUMNS = [
  ['ready', 'Ready'],
  ['inFlight', 'In flight'],
  ['delayed', 'Delayed'],
  ['dead', 'Dead'],
  ['oldestAgeMs', 'Oldest'],
  ['consumers', 'Consumers'],
];

/** What is published and acknowledged in a second, between the last two tables. */
function useRates(seen) {
  const tables = useRef([]);
  const at = seen.at - (seen.data?.ageMs ?? 0);
  const [last] = tables.current;
  // The same table may come twice; its time then differs by what the way took.
  if (seen.data && (!last || at - last.at > 1_000)) {
    tables.current = [{ at, rows: new Map(seen.data.rows.map((row) => [row.name, row])) }, last].slice(0, 2);
  }
  const [late, early] = tables.current;
  return (row, what) => {
    const [now, before] = [late?.rows.get(row.name), early?.rows.get(row.name)];
    if (!now || !before) return '–';
    const rate = ((now[what] - before[what]) * 1000) / (late.at - early.at);
    return rate > 0 && rate < 10 ? rate.toFixed(1) : count(Math.max(0, Math.round(rate)));
  };
}

const Row = ({ row, rate, at }) => html`<tr>
  <th scope="row"><a href=${to('queues', { prefix: at.prefix, order: at.order, queue: row.name })}>${row.name}</a>${row.paused && html` <small class="tag">paused</small>`}</th>
  <td class="number">${count(row.ready)}</td>
  <td class="number">${count(row.inFlight)}</td>
  <td class="number">${count(row.delayed)}</td>
  <td class=${row.dead > 0 ? 'number bad' : 'number'}>${count(row.dead)}</td>
  <td class="number">${row.oldestAgeMs > 0 ? span(row.oldestAgeMs) : '–'}</td>
  <td class=${row.consumers === 0 && row.oldestAgeMs > FORGOTTEN_MS && !row.paused ? 'number bad' : 'number'}>${count(row.consumers)}</td>
  <td class="number">${rate(row, 'published')}</td>
  <td class="number">${rate(row, 'acknowledged')}</td>
</tr>`;

const Sorted = ({ by, order, at, children }) => html`<th scope="col" class=${by === 'name' ? '' : 'number'} aria-sort=${order === by ? (by === 'name' ? 'ascending' : 'descending') : undefined}>
  <a href=${to('queues', { ...at, order: by === 'name' ? '' : by, after: '' })}>${children}</a>
</th>`;

/** All queues that were found, over time. A sum that lacks a shard is left out. */
function Charts({ seen }) {
  const { all, ageMs, silentShards } = seen.data;
  const sum = (what) => (silentShards.length > 0 ? null : all[what]);
  return html`<div class="charts">
    <${Chart} title="Backlog" at=${seen.at - ageMs} lines=${{ ready: sum('ready'), 'in flight': sum('inFlight') }} />
    <${Chart} title="Messages per second" counters at=${seen.at - ageMs} lines=${{ published: sum('published'), acknowledged: sum('acknowledged') }} />
  </div>`;
}

function Totals({ seen }) {
  const { found, all, ageMs } = seen.data ?? {};
  const shown = (what, write = count) => (all ? write(all[what]) : '–');
  return html`
    <dl class="figures">
      <${Figure} name="Queues" value=${all ? count(found) : '–'} />
      <${Figure} name="Ready" value=${shown('ready')} />
      <${Figure} name="In flight" value=${shown('inFlight')} />
      <${Figure} name="Dead" value=${shown('dead')} level=${all?.dead > 0 && 'warning'} />
      <${Figure} name="Oldest" value=${all?.oldestAgeMs > 0 ? span(all.oldestAgeMs) : '–'} />
      <${Figure} name="Payload" value=${shown('bytes', bytes)} note=${staleness(ageMs)} />
    </dl>
    ${found > 0 && html`<${Charts} key=${seen.data.prefix} seen=${seen} />`}
  `;
}

/** One page. `after` is a name in name order, else the number of rows before the page. */
async function load({ prefix = '', order, after = '' }, signal) {
  if (!order) return queuePage({ prefix, after, rows: PAGE_SIZE }, signal);
  const skip = Number(after) || 0;
  const page = await queueSummary({ prefix, order, skip, rows: PAGE_SIZE }, signal);
  return { ...page, next: skip + PAGE_SIZE < page.found ? String(skip + PAGE_SIZE) : '' };
}

function List({ at }) {
  const { prefix = '', order = 'name' } = at;
  const seen = useLive((signal) => load(at, signal), JSON.stringify(at));
  const totals = useLive(async (signal) => ({ ...(await queueSummary({ prefix }, signal)), prefix }), prefix);
  const rate = useRates(seen);
  const { rows = [], next } = seen.data ?? {};
  const silent = [...new Set([seen, totals].flatMap(({ data }) => data?.silentShards ?? []))];
  const sort = (by, name) => html`<${Sorted} by=${by} order=${order} at=${at}>${name}<//>`;
  return html`
    <div class="bar">
      <${Prefix} label="Queues" value=${prefix} onChange=${(text) => replace('queues', { ...at, prefix: text, after: '' })} />
      <${Actions}><${Act} act=${create()} /><//>
    </div>
    <${Problem} seen=${seen.fault ? seen : totals} />
    ${silent.length > 0 && html`<p class="problem">${several(silent.length, 'shard')} (${silent.join(', ')}) did not respond: the counts are incomplete.</p>`}
    <${Totals} seen=${totals} />
    <${Table} caption="Queues" columns=${[sort('name', 'Queue'), ...COLUMNS.map(([by, name]) => sort(by, name)), ...numbers('Published/s', 'Acked/s')]}>
      ${seen.data && rows.length === 0 && html`<${Nothing} columns="9">${prefix ? `No queue starts with “${prefix}”.` : html`No queues. Create one with <code>lockstepctl queue create NAME</code>.`}<//>`}
      ${rows.map((row) => html`<${Row} key=${row.name} row=${row} rate=${rate} at=${at} />`)}
    <//>
    <${Pager} label="Pages of queues" page="queues" at=${at} next=${next} size=${PAGE_SIZE} />
  `;
}

export const Queues = ({ at }) => (at.queue ? html`<${Queue} key=${at.queue} name=${at.queue} at=${at} />` : html`<${List} at=${at} />`);
