// What makes the cluster slow or full: slow scripts and requests, and what is hottest and largest.

import { html } from './view.js';
import { diagnostics } from './calls.js';
import { Nothing, Problem, Refresh, Sign, Since, Table, numbers } from './elements.js';
import { ONCE, useLive } from './live.js';
import { to } from './route.js';
import { beginning, bytes, constant, count, list, several, text } from './words.js';

/** Each call asks all nodes. */
export const DIAGNOSTICS_MS = 5_000;
const ROWS_OF_A_KIND = 5;
const SLOW_ROWS = 10;

const LINKS = {
  KIND_KEY: (namespace) => to('cache', { namespace }),
  KIND_NAMESPACE: (namespace) => to('cache', { namespace }),
  KIND_LOCK: (lock) => to('locks', { lock }),
  KIND_QUEUE: (queue) => to('queues', { queue }),
  KIND_TOPIC: (topic) => to('topics', { topic }),
};
const UNITS = { KIND_KEY: 'element', KIND_NAMESPACE: 'key', KIND_LOCK: 'waiter', KIND_QUEUE: 'message' };

/** The name of an item, as a link if it has a page. */
export const Name = ({ of }) => (LINKS[of.kind] ? html`<a href=${LINKS[of.kind](of.name)}>${of.name}</a>` : of.name || '–');

export const kindOf = (item) => constant(item.kind, 'KIND_');

/** Says what an answer lacks. */
export function Incomplete({ of }) {
  const silent = of?.unansweredNodes ?? [];
  if (silent.length === 0 && !of?.partial) return null;
  const why = silent.length > 0 ? `no answer from ${list(silent)}` : 'the nodes could not look at everything in time';
  return html`<p class="problem"><${Sign} level="warning" /><span>This is incomplete: ${why}.</span></p>`;
}

/** Without authentication, the node leaves keys out. */
const Key = ({ of }) => html`<td class="code">${of.key ? beginning(text(of.key), 80) : of.kind === 'KIND_KEY' ? html`<em>hidden</em>` : '–'}</td>`;

const SlowRow = ({ of, what, now, children }) => html`<tr>
  <th scope="row" class="code">${what}</th>
  <td class="number">${count(Math.round(Number(of.durationUs) / 1_000))} ms</td>
  <td><${Name} of=${of} /></td>
  <${Key} of=${of} />
  <td>${of.user || '–'}</td>
  <td>${`${of.clientAddress} ${of.clientName}`.trim() || '–'}</td>
  <td>${of.node}</td>
  <td><${Since} at=${of.atMs} now=${now} /></td>
  ${children}
</tr>`;

const SLOW_COLUMNS = ['Name', 'Key', 'User', 'Client', 'Node', 'Ago'];

const SlowLog = ({ scripts, requests, now }) => html`
  ${scripts.length > 0 &&
  html`<${Table} caption="Slow scripts" columns=${['Script', ...numbers('Ran'), ...SLOW_COLUMNS]}>
    ${scripts.map((one) => html`<${SlowRow} key=${one.id} of=${one} what=${one.script} now=${now} />`)}
  <//>`}
  <${Table} caption="Slow requests" columns=${['Operation', ...numbers('Took'), ...SLOW_COLUMNS, ...numbers('Count'), 'During script']}>
    ${requests.length === 0 && html`<${Nothing} columns="10">No request that you may see was slow.<//>`}
    ${requests.map(
      (one) => html`<${SlowRow} key=${one.id} of=${one} what=${one.operation} now=${now}>
        <td class="number">${count(one.count)}</td>
        <td class="code">${one.script.slice(0, 8) || '–'}</td>
      <//>`,
    )}
  <//>
`;

const Item = ({ of, children }) => html`<tr><td>${kindOf(of)}</td><th scope="row"><${Name} of=${of} /></th><${Key} of=${of} />${children}</tr>`;

const Hottest = ({ items }) => html`
  <${Table} caption="Hottest" columns=${['Kind', 'Name', 'Key', ...numbers('Per second')]}>
    ${items.length === 0 && html`<${Nothing} columns="4">Nothing that you may see was used often in the last minute.<//>`}
    ${items.map((one) => html`<${Item} of=${one}><td class="number">${count(Math.ceil(one.perSecond))}</td><//>`)}
  <//>
`;

const has = (item) => (UNITS[item.kind] && (item.kind !== 'KIND_KEY' || item.count !== '0') ? several(Number(item.count), UNITS[item.kind]) : '–');

const Largest = ({ items }) => html`
  <${Table} caption="Largest" columns=${['Kind', 'Name', 'Key', ...numbers('Has', 'Payload', 'Memory')]}>
    ${items.length === 0 && html`<${Nothing} columns="6">Nothing that you may see holds data.<//>`}
    ${items.map(
      (one) => html`<${Item} of=${one}>
        <td class="number">${has(one)}</td>
        <td class="number">${one.kind === 'KIND_LOCK' ? '–' : bytes(one.payloadBytes)}</td>
        <td class="number">${['KIND_KEY', 'KIND_LOCK'].includes(one.kind) ? '–' : bytes(one.memoryBytes)}</td>
      <//>`,
    )}
  <//>
`;

const Section = ({ heading, seen, View }) => html`
  <div>
    <h2>${heading}</h2>
    <${Problem} seen=${seen} />
    <${Incomplete} of=${seen.data} />
    ${seen.data ? html`<${View} ...${seen.data} now=${seen.now} />` : !seen.fault && html`<p class="loading">Loading…</p>`}
  </div>
`;

export function Diagnostics() {
  const ask = (method, limit) => (signal) => diagnostics(method, { limit }, signal);
  const slow = useLive(ask('ListSlowRequests', SLOW_ROWS), '', DIAGNOSTICS_MS);
  const hottest = useLive(ask('ListHottest', ROWS_OF_A_KIND), '', DIAGNOSTICS_MS);
  // The nodes look at every key for this.
  const largest = useLive(ask('ListLargest', ROWS_OF_A_KIND), '', ONCE);
  return html`
    <${Section} heading="Slow scripts and requests" seen=${slow} View=${SlowLog} />
    <${Section} heading="Hottest in the last minute" seen=${hottest} View=${Hottest} />
    <${Section} heading="Largest" seen=${largest} View=${Largest} />
    <p><${Refresh} /></p>
    <p class="quiet">Sizes are measured when you open or refresh this page. Rates are estimates from a sample. Names that you may not read are left out.</p>
  `;
}
