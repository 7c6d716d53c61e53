// The console of a real cluster of three nodes, two of which die. Skipped where the programs were not built.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Agent, request } from 'node:http';
import { text } from 'node:stream/consumers';
import { after, before, test } from 'node:test';

import { isAccessible, launch, loaded, open } from './browser.js';
import { Cluster, START_MS, skip, until } from './nodes.js';

const CTL_INPUT = new URL('../package.json', import.meta.url).pathname;

const cluster = new Cluster();
const { ctl } = cluster;
let url;
let browser;

before(async () => {
  if (skip) return;
  await cluster.found();
  url = cluster.nodes[0].url;
  browser = await launch();
});

after(async () => {
  await browser?.close();
  await cluster.stop();
});

test('every page shows what lockstepctl made', { skip }, async () => {
  await ctl('queue', 'create', 'mails');
  await ctl('queue', 'publish', 'mails', '--file', CTL_INPUT);
  await ctl('cache', 'ns', 'create', 'flags');
  await ctl('cache', 'put', 'flags', 'dark-mode', 'on');
  await ctl('job', 'run', 'report', '--every', '1d', '--once', '--', 'true');
  const holding = ctl('lock', 'run', 'orders/42', '--', 'sleep', '600');
  const { page, wrong } = await open(browser, url);
  try {
    for (const [path, words] of [
      ['', 'All 3 nodes are ready'],
      ['', 'iB of '],
      ['locks', 'orders/42'],
      ['locks?lock=orders/42', 'lockstepctl/'],
      ['queues', 'mails'],
      ['queues?queue=mails', 'No consumers'],
      ['sessions', 'lockstepctl/'],
      ['jobs', 'report'],
      ['jobs', '1 d'],
      ['topics', 'No topics'],
      ['cache', 'flags'],
      ['cache?namespace=flags&key=dark-mode', 'Directory state'],
      ['cluster', 'leader'],
      ['memory', 'flags'],
    ]) {
      await page.goto(`${url}#/${path}`);
      await page.locator('main').getByText(words).first().waitFor();
      await loaded(page);
      assert.equal(await page.locator('.problem').count(), 0, path);
      await isAccessible(page, path);
      assert.deepEqual(wrong, [], path);
    }
  } finally {
    holding.child.kill('SIGTERM');
    await Promise.allSettled([holding, page.close()]);
  }
});

/** What a node answers to a call, sent as `headers` say. */
async function ask(headers, name = 'lockstep.cluster.v1.ClusterService/GetStatus') {
  const call = request(`${url}api/${name}`, { method: 'POST', headers });
  call.end('{}');
  const [response] = await once(call, 'response');
  const parts = [];
  for await (const part of response) parts.push(part);
  return { code: response.statusCode, headers: response.headers, answer: JSON.parse(Buffer.concat(parts).toString()) };
}

test('other sites get nothing', { skip }, async () => {
  const json = { 'content-type': 'application/json' };
  const own = await ask(json);
  assert.equal(own.code, 200);
  assert.equal(own.headers['x-content-type-options'], 'nosniff');
  assert.match(own.headers['content-security-policy'], /default-src 'self'.*frame-ancestors 'none'/);
  assert.equal((await ask({ ...json, host: 'rebound.example.com' })).answer.reason, 'OTHER_HOST');
  assert.equal((await ask({ 'content-type': 'text/plain' })).code, 400);
  assert.equal((await ask({ ...json, 'sec-fetch-site': 'same-site' })).answer.reason, 'OTHER_HOST');
  assert.equal((await ask(json, 'lockstep.auth.v1.AuthService/AddToken')).answer.reason, 'NOT_OFFERED');
  for (const name of ['lockstep.queue.v1.QueueService/DeleteQueue', 'lockstep.queue.v1.QueueService/PeekQueue', 'lockstep.cache.v1.CacheService/Scan', 'value', 'stream-groups']) {
    assert.equal((await ask(json, name)).answer.reason, 'CALLERS_UNKNOWN', name);
  }
});

test('the sentence follows nodes that die, and the page loads without a majority', { skip }, async (test) => {
  const { page } = await open(browser, url);
  const sentence = page.getByRole('status');
  await sentence.getByText('All 3 nodes are ready').waitFor();
  const asked = [];
  page.on('request', (request) => asked.push(request.url()));
  await cluster.kill(2);
  const began = Date.now();
  // Within three seconds where nothing else runs.
  await sentence.getByText('node-3 is unreachable.').waitFor({ timeout: 10_000 });
  test.diagnostic(`seen after ${Date.now() - began} ms`);
  assert.deepEqual(asked.filter((one) => one.endsWith('GetStatus')), [], 'it came as an event');
  await cluster.kill(1);
  await sentence.getByText('No shard has a majority').waitFor({ timeout: 10_000 });
  await page.reload();
  await sentence.getByText('No shard has a majority').waitFor({ timeout: 10_000 });
  await cluster.start(1);
  await cluster.start(2);
  await sentence.getByText('All 3 nodes are ready').waitFor({ timeout: START_MS });
  await page.close();
});

test('a viewer of the overview asks for one summary every two seconds, and nothing else as often', { skip }, async () => {
  const { page } = await open(browser, 'about:blank');
  // By the page's own clock, which a slow machine can only stretch.
  await page.addInitScript(() => {
    const { fetch } = globalThis;
    globalThis.calls = [];
    globalThis.fetch = (path, options) => {
      globalThis.calls.push({ path, at: performance.now() });
      return fetch(path, options);
    };
  });
  await page.goto(url);
  const summariesOf = (calls) => calls.filter(({ path }) => path === 'api/queues');
  const calls = await until(async () => {
    const made = await page.evaluate(() => globalThis.calls);
    return summariesOf(made).length >= 3 && made;
  }, 'three summaries');
  await page.close();
  const summaries = summariesOf(calls);
  // Browsers round their clocks.
  for (const [at, next] of summaries.slice(1).entries()) assert.ok(next.at - summaries[at].at > 1_990, JSON.stringify(summaries));
  // The status is asked for only if its stream falls silent, the caller every 30 s, and quotas and schedules every 10 s.
  const others = calls.filter((call) => !summaries.includes(call) && !/(GetStatus|WhoAmI|ListQuotas|ListSchedules)$/.test(call.path));
  assert.deepEqual(others, []);
  for (const method of ['ListQuotas', 'ListSchedules']) {
    const lists = calls.filter(({ path }) => path.endsWith(method));
    for (const [at, next] of lists.slice(1).entries()) assert.ok(next.at - lists[at].at > 9_990, JSON.stringify(lists));
  }
});

test('the list of ten thousand queues loads one page, and does not wait for their totals', { skip }, async () => {
  const numbers = Array(10_000).keys();
  // A node bounds its HTTP connections.
  const agent = new Agent({ keepAlive: true, maxSockets: 40 });
  const create = async () => {
    for (const number of numbers) {
      const call = request(`${url}lockstep.queue.v1.QueueService/CreateQueue`, { method: 'POST', headers: { 'content-type': 'application/json' }, agent });
      const [response] = await once(call.end(JSON.stringify({ name: `tenant/${number}` })), 'response');
      assert.equal(response.statusCode, 200, await text(response));
    }
  };
  await Promise.all(Array.from({ length: agent.maxSockets }, create));
  agent.destroy();
  const { page } = await open(browser, `${cluster.nodes[1].url}#/cluster`);
  await loaded(page);
  let allowTotals;
  const totalsAllowed = new Promise((allow) => (allowTotals = allow));
  await page.route('**/api/queues', (route) => totalsAllowed.then(() => route.continue()));
  const pagesAskedFor = new Set();
  page.on('request', (call) => call.url().endsWith('/api/queue-page') && pagesAskedFor.add(call.postData()));
  const answered = page.waitForResponse('**/api/queue-page');
  await page.goto(`${cluster.nodes[1].url}#/queues?prefix=tenant/`);
  const { rows } = await (await answered).json();
  const firstPage = Array.from({ length: 10_000 }, (_, number) => `tenant/${number}`).sort().slice(0, 50);
  assert.deepEqual(rows.map(({ name }) => name), firstPage);
  await page.getByRole('link', { name: firstPage.at(-1), exact: true }).waitFor();
  await page.getByText('Queues–').waitFor();
  allowTotals();
  await page.getByText('Queues10,000').waitFor();
  await page.close();
  assert.deepEqual([...pagesAskedFor].map((body) => JSON.parse(body)), [{ prefix: 'tenant/', after: '', rows: 50 }]);
});
