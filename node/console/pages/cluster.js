// Which node has which shard, and what is on its way.

import { html } from './view.js';
import { Act, Actions } from './act.js';
import { cluster, isSignedIn } from './calls.js';
import { Nothing, Table } from './elements.js';
import { moves, nameOf, operand, shardName } from './health.js';
import { Certificates, Users } from './security.js';
import { count, several } from './words.js';

/** What a node is to a shard. */
function Cell({ shard, node }) {
  const replica = shard.replicas.find((one) => one.nodeId === node.nodeId);
  if (!replica) return html`<td class="role none"><span class="hidden">no replica</span></td>`;
  const leads = shard.leader === node.nodeId;
  const role = !node.reachable ? 'away' : leads ? 'leader' : replica.voter ? 'follower' : 'learner';
  const lag = node.reachable && Number(replica.lag) > 0;
  return html`<td class="role ${role}">${role}${lag && html` <small>${count(replica.lag)} behind</small>`}</td>`;
}

const Shards = ({ status }) => html`
  <h2>Shards</h2>
  <${Table} caption="Which node has which shard" class="matrix" columns=${['Shard', ...status.nodes.map((node) => ({ name: node.name })), { name: 'Term', number: true }, { name: 'Committed entries', number: true }]}>
    ${status.shards.map(
      (shard) => html`<tr key=${shard.shard}>
        <th scope="row">${shardName(shard.shard)}</th>
        ${status.nodes.map((node) => html`<${Cell} key=${node.nodeId} shard=${shard} node=${node} />`)}
        <td class="number">${count(shard.term)}</td>
        <td class="number">${count(shard.committedIndex)}</td>
      </tr>`,
    )}
  <//>
`;

function Moves({ status }) {
  const moving = moves(status);
  const leaving = status.nodes.filter((node) => node.lifecycle !== 'NODE_LIFECYCLE_ACTIVE' && node.shardsPlaced > 0);
  return html`
    <h2>Moves</h2>
    ${status.obstacles.length > 0 && html`<ul>${status.obstacles.map((words) => html`<li>It waits: ${words}</li>`)}</ul>`}
    <${Table} caption="Moves" columns=${['What', 'To', { name: 'Left', number: true }]} class="narrow">
      ${moving.length + leaving.length === 0 && html`<${Nothing} columns="3">Nothing is on its way${status.settled ? ', and nothing has to be.' : '.'}<//>`}
      ${leaving.map((node) => html`<tr><td>all of ${node.name}</td><td>other nodes</td><td class="number">${several(node.shardsPlaced, 'replica')}</td></tr>`)}
      ${moving.map((one) => html`<tr><td>shard ${shardName(one.shard)}</td><td>${nameOf(status.nodes, one.node)}</td><td class="number">${several(one.lag, 'entry', 'entries')}</td></tr>`)}
    <//>
  `;
}

const transfer = ({ name, nodeId }) => ({
  label: `Transfer leads of ${name}`,
  title: `Let other nodes lead the shards of ${name}`,
  words: 'The leads come back in time, unless you drain or stop the node.',
  line: `lockstepctl leader transfer ${operand(name)}`,
  run: async () => {
    const { transferred, kept } = await cluster('TransferLeaders', { nodeId });
    const rest = kept.length > 0 ? ` It still leads ${several(kept.length, 'shard')}: nobody took over in time.` : '';
    return `${several(transferred.length, 'lead')} transferred.${rest}`;
  },
});

/** What can be done with nodes. */
const Changes = ({ status }) => html`<${Actions}>
  ${status.nodes.map((node) => {
    const { name, nodeId, lifecycle } = node;
    const asked = { nodeId, expectedRevision: status.revision };
    const drain = {
      label: `Drain ${name}`,
      title: `Move everything away from ${name}`,
      words: 'It goes on serving meanwhile. Once it is empty, it can be stopped and removed.',
      name,
      line: `lockstepctl node drain ${operand(name)}`,
      run: async () => void (await cluster('DrainNode', asked)),
    };
    const activate = {
      label: `Activate ${name}`,
      title: `Give ${name} its share again`,
      line: `lockstepctl node activate ${operand(name)}`,
      run: async () => void (await cluster('ActivateNode', asked)),
    };
    return html`<${Act} key=${nodeId} act=${lifecycle === 'NODE_LIFECYCLE_ACTIVE' ? drain : activate} />`;
  })}
<//>`;

export const Cluster = ({ status }) => html`
  <${Shards} status=${status} />
  <${Moves} status=${status} />
  <${Changes} status=${status} />
  <${Actions}>${status.nodes.map((node) => html`<${Act} key=${node.nodeId} act=${transfer(node)} />`)}<//>
  <${Certificates} status=${status} />
  ${isSignedIn() && html`<${Users} />`}
  <h2>The cluster</h2>
  <dl class="facts">
    <dt>cluster</dt><dd class="code">${status.clusterId}</dd>
    <dt>copies of each shard</dt><dd>${status.replicationFactor}</dd>
    <dt>revision of its tables</dt><dd>${count(status.revision)}</dd>
  </dl>
`;
