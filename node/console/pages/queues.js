// What queues hold, the deepest or oldest first if need be.

import { html, useRef } from './view.js';
import { Act, Actions } from './act.js';
import { holdings, isSignedIn, queues } from './calls.js';
import { Chart } from './chart.js';
import { Details, Figure, Nothing, Prefix, Problem, Table } from './elements.js';
import { operand, quoted } from './health.js';
import { useLive } from './live.js';
import { replace, to } from './route.js';
import { beginning, bytes, constant, count, several, span, text, toBytes } from './words.js';

const PAGE_SIZE = 50;
/** How long messages may wait before it is odd that nobody takes them. */
const FORGOTTEN_MS = 60_000;
/** Messages that are shown at a time, and characters of each. */
const PEEKED = 10;
const MAX_SHOWN = 2_000;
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

const Row = ({ row, rate, at }) => html`<tr aria-current=${at.queue === row.name ? 'true' : undefined}>
  <th scope="row"><a href=${to('queues', { ...at, queue: row.name, partition: '', after: '' })}>${row.name}</a>${row.paused && html` <small class="tag">paused</small>`}</th>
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
  <a href=${to('queues', { ...at, order: by === 'name' ? '' : by, skip: '' })}>${children}</a>
</th>`;

/** Messages of a partition, in the order in which they came. */
function Messages({ name, at }) {
  const { partition, after = '' } = at;
  const asked = { queue: name, partition: Number(partition), afterSequence: after || '0', limit: PEEKED };
  const seen = useLive((signal) => queues('Peek', asked, signal), JSON.stringify(asked));
  const found = seen.data?.messages ?? [];
  return html`
    <h3>Messages of partition ${partition}</h3>
    <${Problem} seen=${seen} />
    ${seen.data && found.length === 0 && html`<p>There are none${after && ' after these'}.</p>`}
    <ol class="messages">
      ${found.map(
        (one) => html`<li key=${one.sequence}>
          <p>
            <strong>${one.sequence}</strong> ${constant(one.state, 'MESSAGE_STATE_')}, ${span(one.ageMs)} old, ${bytes(one.bytes)}${
              one.attempts > 0 && `, tried ${several(one.attempts, 'time')}`
            }${one.message.key && `, key ${one.message.key}`}${one.origin && `, from ${one.origin.queue}: ${constant(one.origin.reason, '')}`}${
              one.lastError && `, last error: ${one.lastError}`
            }
          </p>
          <pre>${beginning(text(one.message.data), MAX_SHOWN)}</pre>
        </li>`,
      )}
    </ol>
    <nav class="pager" aria-label="Messages">
      ${after && html`<a href=${to('queues', { ...at, after: '' })}>First</a>`}
      ${found.length === PEEKED && html`<a href=${to('queues', { ...at, after: found.at(-1).sequence })}>Next</a>`}
    </nav>
  `;
}

/** What can be done with a queue. */
function Changes({ queue }) {
  const { name, settings, revision } = queue;
  const ctl = (verb) => `lockstepctl queue ${verb} ${operand(name)}`;
  const { paused } = settings;
  const messages = (sum, what) => `${several(Number(sum), 'message')} ${what}.`;
  return html`<${Actions}>
    <${Act}
      act=${{
        label: 'Publish',
        title: `Publish a message to ${name}`,
        input: 'Message',
        line: (text) => `printf %s ${quoted(text)} | ${ctl('publish --null')}`,
        run: async (form) => {
          const data = toBytes(form.get('input'));
          const { results } = await queues('Publish', { queue: name, messages: [{ data }] });
          if (results[0].failure) throw new Error(results[0].failure.message);
          return `It is stored in partition ${results[0].stored.partition}.`;
        },
      }}
    />
    <${Act}
      act=${{
        label: paused ? 'Resume' : 'Pause',
        title: paused ? `Deliver messages of ${name} again` : `Pause ${name}`,
        words: paused ? undefined : 'Nothing is delivered until you resume it. Publishing goes on.',
        line: ctl(paused ? 'resume' : 'pause'),
        run: async () => {
          await queues('UpdateQueue', { name, settings: { ...settings, paused: !paused }, expectedRevision: revision });
        },
      }}
    />
    <${Act}
      act=${{
        label: 'Redrive',
        title: `Give dead messages of ${name} another chance`,
        words: 'They go to the tail of the queue in which they died.',
        line: ctl('redrive'),
        run: async () => {
          const done = await queues('Redrive', { queue: name });
          const words = [messages(done.messages, 'will be tried again')];
          if (Number(done.moving) > 0) words.push(`Waiting for room in their queue: ${count(done.moving)}.`);
          if (Number(done.skipped) > 0) words.push(`Left here, because their queue does not exist: ${count(done.skipped)}.`);
          return words.join(' ');
        },
      }}
    />
    <${Act}
      act=${{
        label: 'Purge',
        title: `Drop all messages that wait in ${name}`,
        words: 'They are lost. Those with consumers and dead ones stay.',
        name,
        line: ctl('purge'),
        run: async () => messages((await queues('Purge', { queue: name })).messages, 'dropped'),
      }}
    />
    <${Act}
      act=${{
        label: 'Drop dead',
        title: `Drop the dead messages of ${name}`,
        words: 'They are lost, also those that another queue has given up.',
        name,
        line: ctl('purge --dead'),
        run: async () => messages((await queues('PurgeDeadLetters', { queue: name })).messages, 'dropped'),
      }}
    />
  <//>`;
}

/** A queue's settings, and what each partition holds. */
function Queue({ name, at }) {
  const seen = useLive((signal) => queues('GetQueue', { name }, signal));
  const settings = seen.data?.queue?.settings;
  const dead = (partition) => Number(partition.dead) + Number(partition.moving);
  const bound = (value, shown = count) => (Number(value) > 0 ? shown(value) : 'none');
  return html`<${Details} title=${name} close=${to('queues', { ...at, queue: '', partition: '', after: '' })}>
    <${Problem} seen=${seen} />
    ${settings &&
    html`
      <${Table}
        caption="Partitions of ${name}"
        columns=${[{ name: 'Partition', number: true }, { name: 'Shard', number: true }, { name: 'Ready', number: true }, { name: 'In flight', number: true }, { name: 'Dead', number: true }, { name: 'Oldest', number: true }, { name: 'Size', number: true }]}
      >
        ${seen.data.partitions.map(
          (one) => html`<tr>
            <th scope="row" class="number">
              ${isSignedIn()
                ? html`<a href=${to('queues', { ...at, partition: one.partition, after: '' })} aria-label="Messages of partition ${one.partition}">${one.partition}</a>`
                : one.partition}
            </th>
            <td class="number">${one.shard}</td>
            <td class="number">${count(one.ready)}</td>
            <td class="number">${count(one.inFlight)}</td>
            <td class=${dead(one) > 0 ? 'number bad' : 'number'}>${count(dead(one))}</td>
            <td class="number">${one.oldestAgeMs === '0' ? '–' : span(one.oldestAgeMs)}</td>
            <td class="number">${bytes(one.bytes)}</td>
          </tr>`,
        )}
        ${seen.data.partitions.length === 0 && html`<${Nothing} columns="7">No partition was used yet.<//>`}
      <//>
      <dl class="facts">
        <dt>delivery</dt><dd>${settings.paused ? 'paused' : settings.singleActiveConsumer ? 'to one consumer of each partition' : 'to all consumers'}</dd>
        <dt>a delivery is leased for</dt><dd>${span(settings.visibilityMs)}</dd>
        <dt>tries</dt><dd>${count(settings.maxDeliveries)}, then ${settings.deadLetterQueue ? html`to <a href=${to('queues', { ...at, queue: settings.deadLetterQueue, partition: '', after: '' })}>${settings.deadLetterQueue}</a>` : 'dead'}</dd>
        <dt>most messages of a partition</dt><dd>${bound(settings.maxLength)}</dd>
        <dt>most bytes of a partition</dt><dd>${bound(settings.maxBytes, bytes)}</dd>
        <dt>when full</dt><dd>${constant(settings.overflow, 'OVERFLOW_')}</dd>
        ${seen.data.queue.manager && html`<dt>managed by</dt><dd>${seen.data.queue.manager}</dd>`}
      </dl>
      <${Changes} queue=${seen.data.queue} />
      ${isSignedIn() && at.partition && html`<${Messages} key=${at.partition} name=${name} at=${at} />`}
    `}
  <//>`;
}

/** All queues that were found, over time. A sum that lacks a shard is left out. */
function Charts({ seen }) {
  const { all, ageMs, silentShards } = seen.data;
  const sum = (what) => (silentShards.length > 0 ? null : all[what]);
  return html`<div class="charts">
    <${Chart} title="Backlog" at=${seen.at - ageMs} lines=${{ ready: sum('ready'), 'in flight': sum('inFlight') }} />
    <${Chart} title="Messages a second" counters at=${seen.at - ageMs} lines=${{ published: sum('published'), acknowledged: sum('acknowledged') }} />
  </div>`;
}

export function Queues({ at }) {
  const { prefix = '', order = 'name' } = at;
  const skip = Number(at.skip) || 0;
  const asked = { prefix, order, skip, rows: PAGE_SIZE };
  const seen = useLive(async (signal) => ({ ...(await holdings(asked, signal)), prefix }), JSON.stringify(asked));
  const rate = useRates(seen);
  const { rows = [], found = 0, all, silentShards = [] } = seen.data ?? {};
  const sort = (by, name) => html`<${Sorted} by=${by} order=${order} at=${at}>${name}<//>`;
  return html`
    <div class=${at.queue ? 'beside' : ''}>
      <div>
        <${Prefix} label="Queues" value=${prefix} onChange=${(text) => replace('queues', { ...at, prefix: text, skip: '' })} />
        <${Problem} seen=${seen} />
        ${silentShards.length > 0 && html`<p class="problem">${several(silentShards.length, 'shard')} (${silentShards.join(', ')}) did not answer: what they hold is not counted.</p>`}
        ${all &&
        html`<dl class="figures">
          <${Figure} name=${prefix ? 'Queues found' : 'Queues'} value=${count(found)} />
          <${Figure} name="Ready" value=${count(all.ready)} />
          <${Figure} name="In flight" value=${count(all.inFlight)} />
          <${Figure} name="Dead" value=${count(all.dead)} level=${all.dead > 0 && 'warning'} />
          <${Figure} name="Oldest" value=${all.oldestAgeMs > 0 ? span(all.oldestAgeMs) : '–'} />
          <${Figure} name="Size" value=${bytes(all.bytes)} />
        </dl>`}
        ${found > 0 && html`<${Charts} key=${seen.data.prefix} seen=${seen} />`}
        <${Table} caption="Queues" columns=${[sort('name', 'Queue'), ...COLUMNS.map(([by, name]) => sort(by, name)), { name: 'In / s', number: true }, { name: 'Done / s', number: true }]}>
          ${seen.data && rows.length === 0 && html`<${Nothing} columns="9">${prefix ? `No queue begins with “${prefix}”.` : html`There is no queue. <code>lockstepctl queue create NAME</code> makes one.`}<//>`}
          ${rows.map((row) => html`<${Row} key=${row.name} row=${row} rate=${rate} at=${at} />`)}
        <//>
        ${found > PAGE_SIZE &&
        html`<nav class="pager" aria-label="Pages of queues">
          ${skip > 0 && html`<a href=${to('queues', { ...at, skip: Math.max(0, skip - PAGE_SIZE) || '' })}>Previous</a>`}
          <span>${count(skip + 1)} to ${count(skip + rows.length)} of ${count(found)}</span>
          ${skip + PAGE_SIZE < found && html`<a href=${to('queues', { ...at, skip: skip + PAGE_SIZE })}>Next</a>`}
        </nav>`}
      </div>
      ${at.queue && html`<${Queue} key=${at.queue} name=${at.queue} at=${at} />`}
    </div>
  `;
}
