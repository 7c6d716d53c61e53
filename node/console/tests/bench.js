// What a viewer costs a node, and how long each page takes on three nodes with many queues and keys: `make bench-console`.
//
// A page's time runs from the change of address until all its calls are answered and drawn. The first visit counts too.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { Agent, request } from 'node:http';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { setTimeout as pause } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { launch, loaded, open, signIn } from './browser.js';
import { Cluster, skip } from './nodes.js';

const GOAL_MS = 300;
const VIEWER_GOAL_MS = 50;
const VIEWER_SECONDS = 10;
const KEYS_PER_CALL = 1_000;
const MAX_TRIES = 60;

const option = (value) => ({ type: 'string', default: String(value) });
const { values } = parseArgs({ options: { queues: option(10_000), keys: option(1_000_000), rounds: option(5) } });
const [queues, keys, rounds] = [values.queues, values.keys, values.rounds].map(Number);
assert.ok(queues >= 100 && keys >= 100 && rounds >= 1, '--queues and --keys must be at least 100, and --rounds at least 1');
assert.ok(!skip, skip);

const queueName = (number) => `tenant/${String(number).padStart(6, '0')}`;
const keyName = (number) => `user:${String(number).padStart(8, '0')}`;
const [lastQueue, lastKey] = [queueName(queues - 1), keyName(keys - 1)];

/** Name, address, and a text that the page has only once it shows its data. */
const PAGES = [
  ['overview', 'overview', 'oldest'],
  ['locks', 'locks', 'No locks are held'],
  ['sessions', 'sessions', 'No open sessions'],
  ['queues', 'queues', queueName(49)],
  ['queues_last_page', `queues?after=${queueName(queues - 51)}`, lastQueue],
  ['queues_by_prefix', `queues?prefix=${lastQueue.slice(0, -1)}`, lastQueue],
  ['queues_by_depth', 'queues?order=ready', lastQueue],
  ['queue', `queues?queue=${lastQueue}`, 'No consumers'],
  ['messages', `queues?queue=${lastQueue}&tab=messages`, 'hello'],
  ['topics', 'topics', 'No topics'],
  ['cache', 'cache', keys.toLocaleString('en')],
  ['keys', 'cache?namespace=users', keyName(49)],
  ['keys_by_prefix', `cache?namespace=users&prefix=${lastKey.slice(0, -1)}`, lastKey],
  ['key', `cache?namespace=users&key=${lastKey}`, 'value of'],
  ['cluster', 'cluster', 'Roles'],
];

const cluster = new Cluster();
const agent = new Agent({ keepAlive: true });
let token;

/** Calls the gateway until it takes the call, and no part of it has failed. */
async function call(method, message) {
  for (let tries = 1; ; tries += 1) {
    const headers = { 'content-type': 'application/json', authorization: `Bearer ${token}` };
    const sent = request(`${cluster.nodes[0].url}lockstep.${method}`, { method: 'POST', headers, agent });
    const [response] = await once(sent.end(JSON.stringify(message)), 'response');
    const answer = await json(response);
    const failure = response.statusCode === 200 ? answer.results?.find((one) => one.failure)?.failure : answer;
    if (!failure) return;
    assert.ok(tries < MAX_TRIES, `${method}: ${failure.message}`);
    await pause(500);
  }
}

/** Calls `work` with each number below `count`, `width` at a time. */
async function each(count, width, work) {
  const numbers = Array(count).keys();
  await Promise.all(Array.from({ length: width }, async () => {
    for (const number of numbers) await work(number);
  }));
}

async function fill() {
  await each(queues, 32, (number) => call('queue.v1.QueueService/CreateQueue', { name: queueName(number) }));
  await call('queue.v1.QueueService/Publish', { queue: lastQueue, messages: Array(100).fill({ data: btoa('hello') }) });
  await call('cache.v1.CacheService/CreateNamespace', { name: 'users' });
  await each(Math.ceil(keys / KEYS_PER_CALL), 4, (batch) => {
    const names = Array.from({ length: Math.min(KEYS_PER_CALL, keys - batch * KEYS_PER_CALL) }, (_, at) => keyName(batch * KEYS_PER_CALL + at));
    const operations = names.map((name) => ({ key: btoa(name), put: { value: btoa(`value of ${name}`) } }));
    return call('cache.v1.CacheService/Execute', { namespace: 'users', operations });
  });
}

/** Runs in the page. */
async function visit([path, words]) {
  const began = performance.now();
  location.hash = `#/${path}`;
  do {
    await new Promise(requestAnimationFrame);
    const problem = document.querySelector('.problem')?.textContent ?? (performance.now() - began > 60_000 && `no “${words}”`);
    if (problem) throw new Error(`${path}: ${problem}`);
  } while (globalThis.unanswered > 0 || !document.querySelector('main').textContent.includes(words));
  return performance.now() - began;
}

const figure = (name, value, unit, goal) =>
  console.log(`figure ${name} ${Math.round(value)} ${unit}${goal ? ` goal <= ${goal} ${value <= goal ? 'met' : 'short'}` : ''}`);

/** Milliseconds of a processor that the first node uses in a second. */
async function processorTime() {
  const used = async () => {
    const fields = (await readFile(`/proc/${cluster.nodes[0].firstPid}/stat`, 'utf8')).split(') ')[1].split(' ');
    // In ticks of 10 ms.
    return 10 * (Number(fields[11]) + Number(fields[12]));
  };
  const before = await used();
  await pause(VIEWER_SECONDS * 1_000);
  return ((await used()) - before) / VIEWER_SECONDS;
}

async function measureViewer(browser) {
  const alone = await processorTime();
  const { page } = await open(browser, cluster.nodes[0].url);
  await signIn(page, token);
  await loaded(page);
  figure('viewer_processor_time', Math.max(0, (await processorTime()) - alone), 'ms/s', VIEWER_GOAL_MS);
  await page.close();
}

async function measure(browser) {
  const { page, wrong } = await open(browser, `${cluster.nodes[0].url}#/cluster`);
  await signIn(page, token);
  await loaded(page);
  const times = new Map(PAGES.map(([name]) => [name, []]));
  for (let round = 0; round < rounds; round += 1) {
    for (const [name, path, words] of PAGES) {
      // By way of another page, so that nothing is left of the last one.
      await page.evaluate(visit, name === 'locks' ? ['sessions', 'No open sessions'] : ['locks', 'No locks are held']);
      times.get(name).push(await page.evaluate(visit, [path, words]));
    }
  }
  assert.deepEqual(wrong, []);
  return times;
}

let browser;
try {
  await mkdir(join(cluster.dir, 'auth'));
  await writeFile(join(cluster.dir, 'auth/rights'), 'ops * admin *\n');
  token = (await cluster.ctl('token', 'new', 'ops', '--add-to', 'auth/tokens')).stdout.trim();
  await cluster.found({ AUTH_DIR: join(cluster.dir, 'auth') });
  browser = await launch();
  if (existsSync('/proc/self/stat')) await measureViewer(browser);
  console.error(`creating ${queues} queues and ${keys} keys`);
  await fill();
  const times = await measure(browser);
  figure('queues', queues, 'count');
  figure('keys', keys, 'count');
  // The one wait that grows with the queues: the node's first summary of them all, for the overview's totals.
  figure('first_totals', times.get('overview')[0], 'ms', GOAL_MS);
  for (const [name, all] of times) figure(`page_${name}`, all.toSorted((one, other) => one - other)[all.length >> 1], 'ms', GOAL_MS);
  figure('slowest_visit', Math.max(...[...times.values()].flat()), 'ms', GOAL_MS);
} finally {
  agent.destroy();
  await browser?.close();
  await cluster.stop();
}
