// What has changed in the cluster while this page was open.

import { nameOf, problemsOf, shardName } from './health.js';
import { list } from './words.js';

/** Most changes that are remembered. */
const MAX_CHANGES = 100;

function stateOf(node) {
  if (node.lifecycle === 'NODE_LIFECYCLE_LOST') return 'was declared lost';
  if (!node.reachable) return 'is unreachable';
  if (!node.ready) return 'is not ready';
  return problemsOf(node).length > 0 ? 'is unhealthy' : 'is ready';
}

/** In words, what is different in the later of two statuses. */
export function differences(before, after) {
  const found = [];
  for (const node of after.nodes) {
    const earlier = before.nodes.find((one) => one.nodeId === node.nodeId);
    if (!earlier) found.push(`${node.name} joined`);
    else if (stateOf(earlier) !== stateOf(node)) found.push(`${node.name} ${stateOf(node)}`);
    else if (earlier.version !== node.version) found.push(`${node.name} runs version ${node.version}`);
  }
  for (const node of before.nodes) {
    if (!after.nodes.some((one) => one.nodeId === node.nodeId)) found.push(`${node.name} was removed`);
  }
  if (before.clusterVersion !== after.clusterVersion) found.push(`cluster version raised to ${after.clusterVersion}`);
  // An end of a node moves many leads at once: one line for each new leader.
  const led = new Map();
  for (const shard of after.shards) {
    const earlier = before.shards.find((one) => one.shard === shard.shard);
    if (earlier && earlier.leader !== shard.leader) {
      led.set(shard.leader, [...(led.get(shard.leader) ?? []), shardName(shard.shard)]);
    }
  }
  for (const [leader, shards] of led) {
    const what = `${shards.length > 1 ? 'shards' : 'shard'} ${list(shards)}`;
    found.push(leader === '0' ? `${what} lost ${shards.length > 1 ? 'their' : 'its'} leader` : `${nameOf(after.nodes, leader)} leads ${what}`);
  }
  return found;
}

/** Remembers changes, the newest first. */
export class Changes {
  all = [];
  #last;

  /** Takes in the next status; what changed until now. */
  see(status, at) {
    if (this.#last && this.#last !== status) {
      const found = differences(this.#last, status).map((words) => ({ at, words }));
      if (found.length > 0) this.all = [...found, ...this.all].slice(0, MAX_CHANGES);
    }
    this.#last = status;
    return this.all;
  }
}
