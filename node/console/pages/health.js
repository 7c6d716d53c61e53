// What is wrong with the cluster, and what to do: mostly from its status, which a node tells without a majority.

import { bytes, list, several } from './words.js';

/** How bad it is, the worst first. */
const LEVELS = ['down', 'warning', 'busy', 'good'];

/** Most obstacles that are named here; the page of the cluster has all. */
const MAX_OBSTACLES = 5;

/** The nodes that a shard's majority is counted by, and how many of them answer. */
function quorum(shard, isThere) {
  const voters = shard.replicas.filter((replica) => replica.voter);
  const there = voters.filter((replica) => isThere(replica.nodeId));
  return { voters: voters.length, there: there.length, has: there.length * 2 > voters.length };
}

export const nameOf = (nodes, id) => nodes.find((node) => node.nodeId === id)?.name || `node ${id}`;

/** Shard 0 keeps what the cluster is made of. */
export const shardName = (shard) => (shard === 0 ? 'meta' : String(shard));

const isAre = (number, one, many) => (number === 1 ? one : many);

/** Shards without a majority, or without a leader for a moment. */
function unserved(status, away) {
  const isThere = (id) => status.nodes.some((node) => node.nodeId === id && node.reachable);
  const stuck = status.shards.filter((shard) => !quorum(shard, isThere).has);
  const electing = status.shards.filter((shard) => shard.leader === '0' && !stuck.includes(shard));
  const of = (some, has) =>
    some.length === 1
      ? `Shard ${shardName(some[0].shard)} has ${has}`
      : `${some.length} of ${status.shards.length} shards have ${has}`;
  const found = [];
  if (stuck.length > 0) {
    const what = stuck.length === status.shards.length ? 'No shard has a majority' : of(stuck, 'no majority');
    const why = away.length > 0 ? `, because ${list(away)} ${isAre(away.length, 'is', 'are')} unreachable` : '';
    found.push({
      level: 'down',
      words: `${what}${why}.`,
      advice:
        'Restart the missing nodes with their data, and nothing is lost. If they cannot come back, follow the recovery ' +
        'steps (docs/operate/operating.md, “When a majority is lost for good”).',
    });
  }
  if (electing.length > 0) {
    found.push({
      level: 'warning',
      words: `${of(electing, 'no leader')}.`,
      advice: 'An election takes about two seconds. If it takes longer, check the nodes’ logs.',
    });
  }
  return found;
}

/** True if the cluster needs nothing of a node any more, so that it may be stopped. */
export const isDrained = (node) => node.lifecycle === 'NODE_LIFECYCLE_DRAINING' && node.shardsPlaced === 0;

/** Nodes that do not answer, while every shard has a majority. */
function missing(status, away) {
  const isThere = (id) => status.nodes.some((node) => node.nodeId === id && node.reachable);
  const edge = status.shards.filter((shard) => {
    const { voters, there, has } = quorum(shard, isThere);
    return has && (there - 1) * 2 <= voters;
  });
  const next = edge.length ? ` If one more node fails, ${several(edge.length, 'shard')} may become unavailable.` : '';
  const one = away.length === 1;
  const served = status.shards.every((shard) => shard.leader !== '0') ? ' All shards are available.' : '';
  return {
    level: 'warning',
    words: `${list(away)} ${one ? 'is' : 'are'} unreachable.${served}${next}`,
    advice: one ? 'Restart it. If it will not come back, replace it:' : 'Restart them.',
    command: one ? `lockstepctl node replace ${operand(away[0])}` : undefined,
  };
}

/** What a node reports to be wrong with it. One that does not answer reports nothing. */
export const problemsOf = (node) => node.health?.problems ?? [];

/** What a single node says of itself. */
function ofNode(node) {
  if (node.lifecycle === 'NODE_LIFECYCLE_LOST') {
    return node.shardsPlaced > 0
      ? [{ level: 'busy', words: `${node.name} was declared lost: ${several(node.shardsPlaced, 'replica')} left to replace.` }]
      : [];
  }
  const found = [];
  if (node.reachable && !node.ready) {
    found.push({ level: 'warning', words: `${node.name} is not ready: ${node.notReady || 'no reason given'}.` });
  }
  for (const { message } of problemsOf(node).filter((problem) => !node.notReady.includes(problem.message))) {
    found.push({ level: 'warning', words: `${node.name} is unhealthy: ${message}.` });
  }
  if (node.avoidsLeadership) {
    found.push({
      level: 'busy',
      words: `${node.name} avoids leadership since a transfer.`,
      advice: 'To let it lead again:',
      command: `lockstepctl node activate ${operand(node.name)}`,
    });
  }
  if (node.lifecycle === 'NODE_LIFECYCLE_DRAINING') {
    found.push(
      node.shardsPlaced > 0
        ? { level: 'busy', words: `${node.name} is draining: ${several(node.shardsPlaced, 'replica')} left.` }
        : {
            level: 'busy',
            words: `${node.name} is drained${node.reachable ? '' : ' and stopped'}.`,
            advice: node.reachable ? 'Stop it, then remove it:' : 'Remove it:',
            command: `lockstepctl node remove ${operand(node.name)}`,
          },
    );
  }
  return found;
}

/** Replicas on their way: they learn before they vote. */
export const moves = (status) =>
  status.shards.flatMap((shard) =>
    shard.replicas.filter((one) => !one.voter).map((one) => ({ shard: shard.shard, node: one.nodeId, lag: Number(one.lag) })),
  );

const CONTROL = /(?!\n)[\p{Cc}\u202a-\u202e\u2066-\u2069]/u;
const escaped = (sign) => Array.from(new TextEncoder().encode(sign), (byte) => `\\${byte.toString(8).padStart(3, '0')}`).join('');

/** A text as a shell takes it. Control characters are spelt out: a terminal would obey them when the line is pasted. */
export function quoted(text) {
  if (/^[\w./:@%+-]+$/.test(text)) return text;
  if (!CONTROL.test(text)) return `'${text.replaceAll("'", "'\\''")}'`;
  return `$'${Array.from(text, (sign) => (CONTROL.test(sign) || "'\\".includes(sign) ? escaped(sign) : sign)).join('')}'`;
}

/** A name as the last argument of `lockstepctl`, which must not take it for an option. */
export const operand = (name) => `${name.startsWith('-') ? '-- ' : ''}${quoted(name)}`;

/** Tenants whose writes are refused. */
function overQuota(quotas) {
  const over = quotas.filter((one) => Number(one.usedMemoryBytes) >= Number(one.memoryBytes));
  if (over.length === 0) return [];
  const who = list(over.map((one) => `${one.tenant} (${bytes(one.memoryBytes)})`));
  const words = `New messages and keys are refused for ${isAre(over.length, 'a tenant that has', 'tenants that have')} used up the memory quota: ${who}.`;
  return [{ level: 'warning', words, advice: 'The page Memory shows what takes it. Delete data, or raise the quota.' }];
}

/** All that is to be said of a cluster, the worst first; never empty. */
export function health(status, quotas = []) {
  const { nodes, shards } = status;
  const gone = nodes.filter((node) => !node.reachable && node.lifecycle !== 'NODE_LIFECYCLE_LOST' && !isDrained(node));
  const away = gone.map((node) => node.name);
  const found = unserved(status, away);
  if (away.length > 0 && found.every((one) => one.level !== 'down')) found.push(missing(status, away));
  found.push(...nodes.flatMap(ofNode), ...overQuota(quotas));
  // While nodes are away, replicas wait for them: that says nothing new.
  for (const obstacle of away.length > 0 ? [] : status.obstacles.slice(0, MAX_OBSTACLES)) {
    found.push({ level: 'warning', words: `Rebalancing is blocked: ${obstacle}.` });
  }
  const moving = moves(status);
  if (moving.length > 0) {
    const targets = [...new Set(moving.map((one) => nameOf(nodes, one.node)))];
    found.push({ level: 'busy', words: `${several(moving.length, 'replica')} ${isAre(moving.length, 'is', 'are')} moving to ${list(targets)}.` });
  }
  if (found.length === 0) {
    found.push({
      level: 'good',
      words: `${nodes.length === 1 ? 'The only node is' : `All ${nodes.length} nodes are`} ready, and all ${several(shards.length, 'shard')} are available.`,
    });
  }
  return found.sort((one, other) => LEVELS.indexOf(one.level) - LEVELS.indexOf(other.level));
}
