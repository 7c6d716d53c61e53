// The first page: is it healthy, if not what is wrong, and what to do.

import { html } from './view.js';
import { queueSummary, schedules } from './calls.js';
import { Command, Figure, inAWord, Nothing, Sign, Table, Usage, numbers } from './elements.js';
import { isDrained, problemsOf } from './health.js';
import { useLive } from './live.js';
import { to } from './route.js';
import { bytes, clock, count, several, span, staleness } from './words.js';

/** A cluster has no more, so one page has them all. */
const MAX_SCHEDULES = 1_000;
/** How often they are listed. */
const SCHEDULES_MS = 10_000;

const STATES = {
  lost: ['down', 'lost'],
  away: ['down', 'unreachable'],
  unready: ['warning', 'not ready'],
  unhealthy: ['warning', 'unhealthy'],
  draining: ['busy', 'draining'],
  drained: ['busy', 'drained'],
  ready: ['good', 'ready'],
};

function stateOf(node) {
  if (node.lifecycle === 'NODE_LIFECYCLE_LOST') return STATES.lost;
  if (isDrained(node)) return STATES.drained;
  if (!node.reachable) return STATES.away;
  if (!node.ready) return STATES.unready;
  if (problemsOf(node).length > 0) return STATES.unhealthy;
  return node.lifecycle === 'NODE_LIFECYCLE_DRAINING' ? STATES.draining : STATES.ready;
}

/** The most entries that a replica of the node is behind. */
const lag = (status, node) =>
  Math.max(0, ...status.shards.flatMap((shard) => shard.replicas.filter((one) => one.nodeId === node.nodeId).map((one) => Number(one.lag))));

/** Memory and disk, for `Usage`. A node that does not answer reports no `resources`. */
function usage({ resources: of = {}, diskTotalBytes, diskFreeBytes }) {
  const total = Number(diskTotalBytes);
  return {
    memory: { used: Number(of.memoryBytes), total: Number(of.memoryLimitBytes), mark: Number(of.memoryWatermarkBytes) },
    disk: { used: total - Number(diskFreeBytes), total, mark: total - Number(of.diskMinFreeBytes) },
  };
}

/** The sentence. It is read out when it changes. */
export const Health = ({ findings, since }) => {
  const [first, ...others] = findings;
  return html`
    <section class="health ${first.level}" aria-label="Health">
      <${Sign} level=${first.level} />
      <div>
        <p role="status"><strong>${inAWord(first)}.</strong> ${first.words}</p>
        ${first.advice && html`<p class="advice">${first.advice} ${first.command && html`<${Command} line=${first.command} />`}</p>`}
        ${others.length > 0 &&
        html`<ul>
          ${others.map((one) => html`<li><${Sign} level=${one.level} /><span>${one.words} ${one.advice} ${one.command && html`<${Command} line=${one.command} />`}</span></li>`)}
        </ul>`}
      </div>
      ${since > 0 && html`<span class="since">since ${clock(since)}</span>`}
    </section>
  `;
};

const Nodes = ({ status }) => html`
  <h2>Nodes</h2>
  <${Table}
    caption="Nodes"
    class="nodes"
    columns=${['Name', 'State', 'Zone', ...numbers('Leaders', 'Replicas', 'Lag'), 'Memory', 'Disk', 'Client address', 'Version']}
  >
    ${status.nodes.map((node) => {
      const [level, words] = stateOf(node);
      const { memory, disk } = usage(node);
      return html`<tr key=${node.nodeId}>
        <th scope="row">${node.name}${node.nodeId === status.answeredBy && html` <small>this node</small>`}</th>
        <td><span class="state"><${Sign} level=${level} />${words}</span></td>
        <td>${node.zone || '–'}</td>
        <td class="number">${count(node.shardsLed)}</td>
        <td class="number">${count(node.shardsPlaced)}</td>
        <td class="number">${node.reachable ? count(lag(status, node)) : '–'}</td>
        <td><${Usage} ...${memory} /></td>
        <td><${Usage} ...${disk} /></td>
        <td class="code">${node.clientAddress}</td>
        <td>${node.version}</td>
      </tr>`;
    })}
  <//>
`;

function Figures({ status, findings }) {
  const seen = useLive((signal) => queueSummary({}, signal));
  const listed = useLive((signal) => schedules('ListSchedules', { pageSize: MAX_SCHEDULES, readableOnly: true }, signal), '', SCHEDULES_MS);
  const failing = listed.data?.schedules.filter((one) => one.error && !one.paused) ?? [];
  const needed = status.nodes.filter((node) => !isDrained(node));
  const ready = needed.filter((node) => node.ready && node.reachable).length;
  const led = status.shards.filter((shard) => shard.leader !== '0').length;
  const full = status.shards.filter((shard) => shard.replicas.filter((one) => one.voter).length >= status.replicationFactor).length;
  const all = seen.fault ? undefined : seen.data?.all;
  const missing = status.shards.length - full;
  const down = findings.some((one) => one.level === 'down');
  return html`
    <dl class="figures">
      <${Figure} name="Nodes ready" value="${ready} of ${needed.length}" level=${ready < needed.length && 'warning'} />
      <${Figure} name="Shards with a leader" value=${down ? '–' : `${led} of ${status.shards.length}`} level=${led < status.shards.length && 'warning'} />
      <${Figure} name="Replication factor" value=${status.replicationFactor} note=${missing > 0 && `${several(missing, 'shard')} under-replicated`} level=${missing > 0 && 'warning'} />
      <${Figure} name="Cluster version" value=${status.clusterVersion} note=${status.availableClusterVersion > 0 && `${status.availableClusterVersion} available`} />
      <${Figure} name="Messages ready" value=${all ? count(all.ready) : '–'} note=${all && all.ready + all.delayed + all.inFlight > 0 && `oldest ${span(all.oldestAgeMs)}`} />
      <${Figure} name="Dead messages" value=${all ? count(all.dead) : '–'} level=${all?.dead > 0 && 'warning'} note=${all?.dead > 0 && html`<a href=${to('queues', { order: 'dead' })}>by queue</a>`} />
      <${Figure} name="Payload in queues" value=${all ? bytes(all.bytes) : '–'} note=${all && staleness(seen.data.ageMs)} />
      ${failing.length > 0 && html`<${Figure} name="Failing schedules" value=${count(failing.length)} level="warning" note=${html`<a href=${to('schedules')}>see why</a>`} />`}
    </dl>
  `;
}

export function Overview({ status, findings, since, changes }) {
  return html`
    <${Health} findings=${findings} since=${since} />
    <${Figures} status=${status} findings=${findings} />
    <${Nodes} status=${status} />
    <h2>Events since you opened this page</h2>
    <${Table} caption="Events since you opened this page" columns=${['Time', 'Event']} class="narrow">
      ${changes.length === 0 && html`<${Nothing} columns="2">No events.<//>`}
      ${changes.slice(0, 20).map((change) => html`<tr><td>${clock(change.at)}</td><td>${change.words}</td></tr>`)}
    <//>
  `;
}
