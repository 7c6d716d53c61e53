// What is said of a cluster, without a browser.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';

import { differences } from '../pages/changes.js';
import { health, operand, quoted } from '../pages/health.js';
import { fixtures } from './fixtures.js';

const status = (name) => fixtures[name]['lockstep.cluster.v1.ClusterService/GetStatus'];
const first = (of) => {
  const [{ level, words, command }] = health(of);
  return [level, words, command];
};

test('the worst is said first, and what to do', () => {
  assert.deepEqual(first(status('healthy')), ['good', 'All 3 nodes are ready, and all 9 shards are available.', undefined]);
  assert.deepEqual(first(status('degraded')), [
    'warning',
    'node-3 is unreachable. All shards are available. If one more node fails, 9 shards may become unavailable.',
    'lockstepctl node replace node-3',
  ]);
  assert.deepEqual(first(status('lost')), ['down', 'No shard has a majority, because node-2 and node-3 are unreachable.', undefined]);
  assert.deepEqual(first(status('moving')), ['busy', 'node-3 is draining: 5 replicas left.', undefined]);
});

test('a leader without a majority serves nothing', () => {
  // The last leader goes on calling itself so.
  const lost = status('lost');
  assert.ok(lost.shards.some((shard) => shard.leader === '1'));
  assert.equal(health(lost).filter((one) => one.level === 'down').length, 1);
});

test('a shard without a leader is named', () => {
  const healthy = status('healthy');
  const shards = healthy.shards.map((shard) => (shard.shard === 0 ? { ...shard, leader: '0' } : shard));
  assert.deepEqual(first({ ...healthy, shards }), ['warning', 'Shard meta has no leader.', undefined]);
});

test('no finding calls all shards available while one has no leader', () => {
  const degraded = status('degraded');
  const shards = degraded.shards.map((shard) => (shard.shard === 1 ? { ...shard, leader: '0' } : shard));
  assert.deepEqual(
    health({ ...degraded, shards }).map((one) => one.words),
    ['Shard 1 has no leader.', 'node-3 is unreachable. If one more node fails, 9 shards may become unavailable.'],
  );
});

test('a drained node that is stopped is to be removed, not restarted', () => {
  const healthy = status('healthy');
  const stopped = { ...status('degraded').nodes[2], nodeId: '4', name: 'node-4', lifecycle: 'NODE_LIFECYCLE_DRAINING', shardsPlaced: 0 };
  assert.deepEqual(first({ ...healthy, nodes: [...healthy.nodes, stopped] }), ['busy', 'node-4 is drained and stopped.', 'lockstepctl node remove node-4']);
});

test('the problems of a node are named, each once', () => {
  const healthy = status('healthy');
  const problems = [
    { kind: 'HEALTH_PROBLEM_KIND_DISK_LOW', message: 'enlarge the volume' },
    { kind: 'HEALTH_PROBLEM_KIND_DISK_STALLED', message: 'replace the disk' },
  ];
  const having = (fields) => ({ ...healthy, nodes: healthy.nodes.map((node) => (node.nodeId === '2' ? { ...node, ...fields } : node)) });
  const stalled = having({ health: { problems }, ready: false, notReady: 'replace the disk' });
  assert.deepEqual(
    health(stalled).map((one) => one.words),
    ['node-2 is not ready: replace the disk.', 'node-2 is unhealthy: enlarge the volume.'],
  );
  assert.deepEqual(differences(healthy, having({ health: { problems } })), ['node-2 is unhealthy']);
});

test('a name is quoted for the shell', () => {
  const degraded = status('degraded');
  const nodes = degraded.nodes.map((node) => (node.reachable ? node : { ...node, name: "a'; rm -rf $HOME #" }));
  assert.equal(first({ ...degraded, nodes })[2], `lockstepctl node replace 'a'\\''; rm -rf $HOME #'`);
});

test('changes are told in words', () => {
  assert.deepEqual(differences(status('healthy'), status('healthy')), []);
  assert.deepEqual(differences(status('healthy'), status('degraded')), ['node-3 is unreachable', 'node-1 leads shards 2, 5 and 8']);
});

test('a shell reads back what was quoted, and a name is never an option', () => {
  for (const text of ['one\ntwo\nthree', "it's \\ \u001b[2J\r\u009b\u202e é", '$(false) *']) {
    assert.doesNotMatch(quoted(text), /(?!\n)\p{Cc}/u);
    assert.equal(execFileSync('bash', ['-c', `printf %s ${quoted(text)}`], { encoding: 'utf8' }), text);
  }
  assert.deepEqual(['a', '--help'].map(operand), ['a', '-- --help']);
});
