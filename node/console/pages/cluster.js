// Which node has which shard, and what is on its way.

import { html } from './view.js';
import { Act, Actions } from './act.js';
import { cluster, isSignedIn } from './calls.js';
import { Command, Nothing, Table } from './elements.js';
import { moves, nameOf, operand, shardName } from './health.js';
import { Certificates, Users } from './security.js';
import { count, several } from './words.js';

/** What a node is to a shard. */
function Cell({ shard, node }) {
  const replica = shard.replicas.find((one) => one.nodeId === node.nodeId);
  if (!replica) return html`<td class="role none"><span class="hidden">no replica</span></td>`;
  const leads = shard.leader === node.nodeId;
  const role = !node.reachable ? 'unreachable' : leads ? 'leader' : replica.voter ? 'follower' : 'learner';
  const lag = node.reachable && Number(replica.lag) > 0;
  return html`<td class="role ${role}">${role}${lag && html` <small>${count(replica.lag)} behind</small>`}</td>`;
}

const Shards = ({ status }) => html`
  <h2>Shards</h2>
  <${Table} caption="Shard placement" class="matrix" columns=${['Shard', ...status.nodes.map((node) => ({ name: node.name })), { name: 'Term', number: true }, { name: 'Committed entries', number: true }]}>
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
    <h2>Rebalancing</h2>
    ${status.obstacles.length > 0 && html`<ul>${status.obstacles.map((words) => html`<li>Blocked: ${words}</li>`)}</ul>`}
    <${Table} caption="Rebalancing" columns=${['Moving', 'To', { name: 'Remaining', number: true }]} class="narrow">
      ${moving.length + leaving.length === 0 && html`<${Nothing} columns="3">No replicas are moving.${status.settled && ' The cluster is balanced.'}<//>`}
      ${leaving.map((node) => html`<tr><td>all replicas of ${node.name}</td><td>other nodes</td><td class="number">${several(node.shardsPlaced, 'replica')}</td></tr>`)}
      ${moving.map((one) => html`<tr><td>shard ${shardName(one.shard)}</td><td>${nameOf(status.nodes, one.node)}</td><td class="number">${several(one.lag, 'entry', 'entries')}</td></tr>`)}
    <//>
  `;
}

const ADMIN = ['cluster', 'admin', ''];

const transfer = ({ name, nodeId }) => ({
  label: `Transfer leadership from ${name}`,
  needs: ADMIN,
  title: `Transfer shard leadership away from ${name}`,
  words: 'It then leads only what no other node can, until you let it lead again here, or it restarts.',
  line: `lockstepctl leader transfer ${operand(name)}`,
  run: async () => {
    const { transferred, kept } = await cluster('TransferLeaders', { nodeId });
    const rest = kept.length > 0 ? ` It still leads ${several(kept.length, 'shard')}: no other node took over in time.` : '';
    return `${several(transferred.length, 'shard')} transferred.${rest}`;
  },
});

const leadAgain = ({ name, nodeId }, revision) => ({
  label: `Let ${name} lead again`,
  needs: ADMIN,
  title: `Let ${name} lead shards again`,
  words: 'Leadership is then spread evenly, after a while.',
  line: `lockstepctl node activate ${operand(name)}`,
  run: async () => void (await cluster('ActivateNode', { nodeId, expectedRevision: revision })),
});

/** The same call ends a drain, so a draining node has only its button to activate it. */
const leadership = (node, { revision }) => (node.avoidsLeadership && node.lifecycle === 'NODE_LIFECYCLE_ACTIVE' ? leadAgain(node, revision) : transfer(node));

/** What can be done with nodes. */
const Changes = ({ status }) => html`<${Actions}>
  ${status.nodes.map((node) => {
    const { name, nodeId, lifecycle } = node;
    const asked = { nodeId, expectedRevision: status.revision };
    const drain = {
      label: `Drain ${name}`,
      needs: ADMIN,
      title: `Move all replicas off ${name}`,
      words: 'It keeps serving meanwhile. Once it is drained, you can stop and remove it.',
      name,
      line: `lockstepctl node drain ${operand(name)}`,
      run: async () => void (await cluster('DrainNode', asked)),
    };
    const activate = {
      label: `Activate ${name}`,
      needs: ADMIN,
      title: `Place replicas on ${name} again`,
      line: `lockstepctl node activate ${operand(name)}`,
      run: async () => void (await cluster('ActivateNode', asked)),
    };
    return html`<${Act} key=${nodeId} act=${lifecycle === 'NODE_LIFECYCLE_ACTIVE' ? drain : activate} />`;
  })}
<//>`;

export const Cluster = ({ status }) => html`
  <dl class="facts">
    <dt>Cluster ID</dt><dd class="code">${status.clusterId}</dd>
    <dt>Cluster version</dt>
    <dd>
      ${status.clusterVersion}${status.availableClusterVersion > 0 &&
      html`. All nodes support version ${status.availableClusterVersion}; raising it rules out a rollback: <${Command} line="lockstepctl upgrade finalize" />`}
    </dd>
    <dt>Replication factor</dt><dd>${status.replicationFactor}</dd>
    <dt>Locks and sessions</dt><dd>${status.lockShards === 1 ? 'Shard 1' : `Shards 1 to ${status.lockShards}`}</dd>
    <dt>Metadata revision</dt><dd>${count(status.revision)}</dd>
  </dl>
  <${Shards} status=${status} />
  <${Moves} status=${status} />
  <${Changes} status=${status} />
  <${Actions}>${status.nodes.map((node) => html`<${Act} key=${node.nodeId} act=${leadership(node, status)} />`)}<//>
  <${Certificates} status=${status} />
  ${isSignedIn() && html`<${Users} />`}
`;
