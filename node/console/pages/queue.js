// One queue: its rates, consumers, partitions and settings, and its messages.

import { html } from './view.js';
import { Act, Actions, NeedsSignIn } from './act.js';
import { isSignedIn, queues } from './calls.js';
import { Chart } from './chart.js';
import { Figure, Nothing, Problem, Table, Title, numbers } from './elements.js';
import { useLive } from './live.js';
import { Messages } from './messages.js';
import { QUEUE_SETTINGS, cancel, edit, pause, publish, purge, queueCommand, remove } from './queue_actions.js';
import { to } from './route.js';
import { Settings } from './settings.js';
import { bytes, count, several, span } from './words.js';

const TABS = [
  ['', 'Summary'],
  ['messages', 'Messages'],
  ['dead', 'Dead letters'],
];
const MAX_CONSUMERS = 100;

/** The node has to go through all topics. */
const TOPICS_MS = 10_000;

/** Dead letters of other queues. They wait here, so they count as ready or delayed too. */
const received = (partition) => Number(partition.deadLettersReceived ?? 0);
/** Those that wait for room in another queue are dead letters too. */
const dead = (partition) => Number(partition.dead) + Number(partition.moving) + received(partition);
const age = (milliseconds) => (Number(milliseconds) > 0 ? span(milliseconds) : '–');

const Consumer = ({ one }) => {
  const { client } = one;
  return html`<tr>
    <th scope="row" class="code">${client ? client.address || 'unknown' : html`<span class="quiet">disconnected</span>`}</th>
    <td>${client?.user || '–'}</td>
    <td>${client?.node ?? '–'}</td>
    <td class="number">${count(one.inFlight)}</td>
    <td class="number">${client ? (client.polls ? 'polls' : count(client.prefetch)) : '–'}</td>
    <td class="number">${client ? span(client.ageMs) : '–'}</td>
  </tr>`;
};

function Consumers({ name }) {
  const seen = useLive((signal) => queues('ListConsumers', { queue: name, limit: MAX_CONSUMERS }, signal));
  const { consumers = [], truncated } = seen.data ?? {};
  return html`
    <h2>Consumers</h2>
    <${Problem} seen=${seen} />
    <${Table} caption="Consumers" columns=${['Client address', 'User', 'Node', ...numbers('In flight', 'Prefetch', 'Connected for')]}>
      ${seen.data && consumers.length === 0 && html`<${Nothing} columns="6">No consumers.<//>`}
      ${consumers.map((one) => html`<${Consumer} key=${one.consumerId} one=${one} />`)}
      ${truncated && html`<${Nothing} columns="6">These have the most in flight. <code>${queueCommand('consumers --limit 1000', name)}</code> lists more.<//>`}
    <//>
  `;
}

const Partitions = ({ partitions }) => html`
  <h2>Partitions</h2>
  <${Table} caption="Partitions" columns=${numbers('Partition', 'Shard', 'Ready', 'In flight', 'Delayed', 'Dead', 'Oldest', 'Payload')}>
    ${partitions.map(
      (one) => html`<tr key=${one.partition}>
        <th scope="row" class="number">${one.partition}</th>
        <td class="number">${one.shard}</td>
        <td class="number">${count(one.ready)}</td>
        <td class="number">${count(one.inFlight)}</td>
        <td class="number">${count(one.delayed)}</td>
        <td class=${dead(one) > 0 ? 'number bad' : 'number'}>${count(dead(one))}</td>
        <td class="number">${age(one.oldestAgeMs)}</td>
        <td class="number">${bytes(one.bytes)}</td>
      </tr>`,
    )}
  <//>
`;

function FeedingTopics({ name }) {
  const seen = useLive((signal) => queues('GetQueue', { name, withTopics: true }, signal), '', TOPICS_MS);
  const topics = seen.data?.topics;
  const links = topics?.map((topic) => html`<div><a href=${to('topics', { topic })}>${topic}</a></div>`);
  return html`<dt>Fed by topics</dt><dd>${topics?.length === 0 ? 'none' : (links ?? '–')}</dd>`;
}

function Body({ seen, at }) {
  const { queue, partitions, inDeadLetterQueue: moved } = seen.data;
  const { deadLetterQueue } = queue.settings;
  const target = deadLetterQueue && html`<a href=${to('queues', { queue: deadLetterQueue, tab: 'dead' })}>${deadLetterQueue}</a>`;
  const { tab = '' } = at;
  const sum = (read) => partitions.reduce((all, one) => all + Number(read(one) ?? 0), 0);
  const [ready, inFlight] = [sum((one) => one.ready), sum((one) => one.inFlight)];
  const totals = { published: sum((one) => one.totals?.published), acknowledged: sum((one) => one.totals?.acknowledged) };
  const allDead = sum(dead);
  const [deliverable, followUps] = [sum((one) => one.deliverable), sum((one) => one.followUps)];
  const labels = Object.entries(queue.settings.labels?.pairs ?? {}).sort();
  // The charts stay mounted on the other tabs, or they would lose their history.
  return html`
    <dl class="figures">
      <${Figure} name="Ready" value=${count(ready)} note=${deliverable < ready && `${count(deliverable)} deliverable now`} />
      <${Figure} name="In flight" value=${count(inFlight)} />
      <${Figure} name="Delayed" value=${count(sum((one) => one.delayed))} />
      <${Figure} name="Dead" value=${count(allDead)} level=${(allDead > 0 || moved > 0) && 'warning'} note=${moved > 0 ? html`${count(moved)} moved to ${target}` : sum(received) > 0 && `${count(sum(received))} from other queues`} />
      <${Figure} name="Oldest" value=${age(Math.max(0, ...partitions.map((one) => Number(one.oldestAgeMs))))} />
      <${Figure} name="Payload" value=${bytes(sum((one) => one.bytes))} />
      ${followUps > 0 && html`<${Figure} name="Follow-ups" value=${count(followUps)} note=${`waiting for ${seen.data.followUpQueues.join(', ')}`} />`}
    </dl>
    <nav class="tabs" aria-label="Queue">
      ${TABS.map(([one, words]) => html`<a href=${to('queues', { ...at, tab: one, after: '' })} aria-current=${tab === one ? 'true' : undefined}>${words}</a>`)}
    </nav>
    <div class="charts" hidden=${tab !== ''}>
      <${Chart} title="Backlog" at=${seen.at} lines=${{ ready, 'in flight': inFlight }} />
      <${Chart} title="Messages per second" counters at=${seen.at} lines=${totals} />
    </div>
    ${tab === 'dead' && target && html`<p>${moved > 0 ? `${several(Number(moved), 'dead letter')} of this queue moved` : 'This queue’s dead letters move'} to ${target}. See, redrive or delete them there.</p>`}
    ${tab === ''
      ? html`<div class="columns">
          <div><${Consumers} name=${queue.name} /><${Partitions} partitions=${partitions} /></div>
          <div>
            <h2>Settings</h2>
            <${Settings} all=${QUEUE_SETTINGS} of=${queue.settings}>
              <${FeedingTopics} name=${queue.name} />
              ${labels.length > 0 && html`<dt>Labels</dt><dd>${labels.map((pair) => html`<div>${pair.join('=')}</div>`)}</dd>`}
              ${queue.manager && html`<dt>Managed by</dt><dd>${queue.manager}</dd>`}
            <//>
          </div>
        </div>`
      : isSignedIn()
        ? html`<${Messages} key=${tab} name=${queue.name} at=${at} deadOnly=${tab === 'dead'} isElsewhere=${tab === 'dead' && Boolean(target)} />`
        : html`<${NeedsSignIn} what="see messages" />`}
  `;
}

export function Queue({ name, at }) {
  const seen = useLive((signal) => queues('GetQueue', { name, withDeadLetters: true }, signal));
  const queue = seen.data?.queue;
  const purging = (of) => purge(of, seen.data.partitions.reduce((sum, one) => sum + received(one), 0));
  return html`
    <${Title} parent="Queues" back=${to('queues', { prefix: at.prefix, order: at.order })} name=${name} tag=${queue?.settings.paused && 'paused'}>
      ${queue && html`<${Actions}>${[publish, cancel, pause, edit, purging, remove].map((act) => html`<${Act} act=${act(queue)} />`)}<//>`}
    <//>
    <${Problem} seen=${seen} />
    ${queue && html`<${Body} seen=${seen} at=${at} />`}
  `;
}
