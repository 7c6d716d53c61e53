// The console of a real cluster with TLS and users: signing in, changes, rights and the audit log.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { after, before, test } from 'node:test';
import { connect } from 'node:tls';

import { isAccessible, launch, open, signIn } from './browser.js';
import { startIssuer } from './issuer.js';
import { startKubernetes } from './kubernetes.js';
import { Cluster, PLUGIN, skip, until } from './nodes.js';

const cluster = new Cluster();
const path = (name) => join(cluster.dir, name);
const ctl = async (...args) => (await cluster.ctl(...args)).stdout.trim();
const tokens = {};
let browser;
let issuer;

before(async () => {
  if (skip) return;
  await ctl('certs', 'init', 'pki');
  for (const id of [1, 2, 3]) await ctl('certs', 'issue', 'pki', '--node', `node-${id}`, '--address', '127.0.0.1');
  await mkdir(path('auth'));
  await writeFile(path('auth/rights'), 'ops * admin *\n');
  tokens.ops = await ctl('token', 'new', 'ops', '--add-to', 'auth/tokens');
  await writeFile(path('ops.token'), tokens.ops);
  cluster.client = { LOCKSTEP_CA: 'pki/ca.crt', LOCKSTEP_TOKEN_FILE: 'ops.token' };
  issuer = await startIssuer(path('pki/node-1'));
  process.env.SSL_CERT_FILE = path('pki/ca.crt');
  await cluster.found({ ...issuer.settings, TLS_DIR: path('pki/{name}'), AUTH_DIR: path('auth'), AUDIT_FILE: path('{name}.audit') }, { frontEnds: true });
  await ctl('role', 'add', 'viewer', '--allow', '* read *');
  await ctl('user', 'add', 'ada', '--role', 'viewer');
  tokens.ada = await ctl('token', 'new', 'ada');
  await ctl('user', 'add', 'shop', '--allow', 'queue read shop/*', '--allow', 'cache read shop');
  tokens.shop = await ctl('token', 'new', 'shop');
  await ctl('queue', 'create', 'mails');
  browser = await launch();
});

after(async () => {
  await browser?.close();
  await cluster.stop();
});

/** Runs `look` on a page where `user` has signed in. */
async function as(user, where, look, url = cluster.nodes[0].url) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ignoreHTTPSErrors: true });
  const { page, wrong } = await open(context, `${url}#/${where}`);
  try {
    await signIn(page, tokens[user]);
    await page.getByRole('button', { name: `Sign out ${user}` }).waitFor();
    await look(page);
    assert.deepEqual(wrong, []);
  } finally {
    await context.close();
  }
}

/** Makes a change with these `fields` by label, and expects the dialog's answer. */
async function act(page, label, answer, fields = {}) {
  await page.getByRole('button', { name: `${label}…`, exact: true }).first().click();
  const question = page.getByRole('dialog');
  for (const [name, typed] of Object.entries(fields)) await question.getByRole('textbox', { name: new RegExp(`^${name}`) }).fill(typed);
  await question.locator('button.main, button.danger').click();
  assert.match(await question.getByRole('status').filter({ hasText: /./ }).textContent(), answer);
  await page.keyboard.press('Escape');
  await question.waitFor({ state: 'detached' });
}

const audited = (event, who, method) =>
  until(async () => {
    const lines = (await readFile(path('node-1.audit'), 'utf8')).split('\n').slice(0, -1).map((line) => JSON.parse(line));
    return lines.some((line) => line.event === event && line.who === who && line.method.endsWith(method));
  }, `the audit log has ${method}`);

test('the cookie is out of reach of scripts and other sites, and signing out ends it in all windows', { skip }, () =>
  as('ops', '', async (page) => {
    const [{ httpOnly, secure, sameSite }] = await page.context().cookies();
    assert.deepEqual({ httpOnly, secure, sameSite }, { httpOnly: true, secure: true, sameSite: 'Strict' });
    const { page: other } = await open(page.context(), page.url());
    await other.getByRole('button', { name: 'Sign out' }).waitFor();
    await page.getByRole('button', { name: 'Sign out' }).click();
    await other.getByLabel('Token').waitFor({ timeout: 10_000 });
    await signIn(page, 'ops.wrong');
    await page.getByRole('alert').waitFor();
    assert.deepEqual(await page.context().cookies(), []);
  }));

test('changes to a queue take effect, and are audited', { skip }, () =>
  as('ops', 'queues?queue=mails', async (page) => {
    await act(page, 'Publish', /Published to partition/, { Message: '<b>hello</b>', Headers: 'tenant=acme' });
    await page.getByRole('link', { name: 'Messages' }).click();
    await page.getByText('<b>hello</b>').waitFor();
    await page.getByText('tenant: acme').waitFor();
    await act(page, 'Pause', /Done/);
    await act(page, 'Resume', /Done/);
    await page.getByRole('link', { name: 'Dead letters' }).click();
    await act(page, 'Redrive all', /0 messages/);
    await act(page, 'Delete all', /0 messages deleted/, { Type: 'mails' });
    await act(page, 'Purge', /1 message deleted/, { Type: 'mails' });
    for (const method of ['Publish', 'PeekQueue', 'UpdateQueue', 'Redrive', 'Purge']) await audited('administered', 'ops', method);
  }));

const described = async (...args) => JSON.parse(await ctl(...args, '-o', 'json'));

test('a queue is created, edited, watched, cleared of dead letters one by one, and deleted', { skip }, () =>
  as('ops', 'queues', async (page) => {
    await act(page, 'Create queue', /mails already exists/, { Name: 'mails' });
    await act(page, 'Create queue', /Created/, { Name: 'jobs ', Partitions: '2', 'Max deliveries': '1' });
    await act(page, 'Edit', /Saved/, { 'Visibility timeout': '2m', 'Max size per partition': '64Mi' });
    await page.getByText('Max size per partition64 MiB').waitFor();
    await page.getByText('Visibility timeout2m').waitFor();
    for (const Message of ['first', 'second']) await act(page, 'Publish', /Published/, { Message });
    await ctl('queue', 'consume', 'jobs', '--count', '2', '--exec', 'false').catch(() => {});
    await page.getByText('Dead2').waitFor();
    await page.getByRole('link', { name: 'Dead letters' }).click();
    await page.getByText('max deliveries reached').nth(1).waitFor();
    await act(page, 'Delete', /Deleted/);
    await page.getByText('max deliveries reached').nth(1).waitFor({ state: 'detached' });
    await act(page, 'Redrive', /Redriven/);
    await page.getByText('No dead letters').waitFor();
    assert.equal((await described('queue', 'peek', 'jobs')).messages.length, 1);
    const consumer = cluster.ctl('queue', 'consume', 'jobs', '--exec', 'while kill -0 $PPID; do sleep 1; done');
    try {
      await page.getByRole('link', { name: 'Summary' }).click();
      await page.getByRole('row', { name: /^127.0.0.1:\d+ ops node-\d 1 / }).waitFor();
      const [{ user, in_flight: inFlight }] = (await described('queue', 'consumers', 'jobs')).consumers;
      assert.deepEqual([user, inFlight], ['ops', 1]);
    } finally {
      consumer.child.kill('SIGKILL');
      consumer.catch(() => {});
    }
    await act(page, 'Delete queue', /Deleted/, { Type: 'jobs' });
    await page.getByRole('link', { name: 'mails' }).waitFor();
    await assert.rejects(ctl('queue', 'describe', 'jobs'));
    for (const method of ['CreateQueue', 'DeleteDeadLetter', 'RedriveDeadLetter', 'DeleteQueue']) await audited('administered', 'ops', method);
  }));

test('a key is added, edited, given a TTL and deleted, and an edit never overwrites a newer value', { skip }, () =>
  as('ops', 'cache', async (page) => {
    const value = page.getByRole('group', { name: 'Value' });
    await act(page, 'Create namespace', /Created/, { Name: 'flags' });
    await act(page, 'Add key', /Added/, { Key: 'theme', Value: 'secret-1', TTL: '2h' });
    await value.getByText('secret-1').waitFor();
    await ctl('cache', 'put', 'flags', 'theme', 'secret-2');
    await act(page, 'Edit value', /has changed/, { Value: 'lost' });
    await page.getByRole('button', { name: 'Refresh' }).last().click();
    await value.getByText('secret-2').waitFor();
    await act(page, 'Edit value', /Saved/, { Value: 'secret-3' });
    await value.getByText('secret-3').waitFor();
    await page.getByText(/TTL1 h \d+ min/).waitFor();
    await act(page, 'Set TTL', /Saved/);
    await page.getByText('TTLnone').waitFor();
    assert.equal(await ctl('cache', 'get', 'flags', 'theme'), 'secret-3');
    await act(page, 'Delete key', /Deleted/);
    await page.getByText('No keys.').waitFor();

    const large = Buffer.alloc(900_000, Buffer.from([0, 255, 7]));
    const putting = cluster.ctl('cache', 'put', 'flags', 'large');
    putting.child.stdin.end(large);
    await putting;
    await page.getByRole('button', { name: 'Refresh' }).click();
    await page.getByRole('link', { name: 'large' }).click();
    await page.getByText('Binary, first 4.0 KiB of 879 KiB').waitFor();
    const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Download' }).click()]);
    assert.ok(large.equals(await readFile(await download.path())));
    for (const method of ['Put', 'Touch', 'Delete', 'Scan', 'Get']) await audited('administered', 'ops', method);
    assert.doesNotMatch(await readFile(path('node-1.audit'), 'utf8'), /secret-|c2VjcmV0/);
  }));

/** Sends commands to the Redis port, and returns their replies. */
async function redis(...commands) {
  const [host, port] = cluster.nodes[0].redis.split(':');
  const socket = connect({ host, port, rejectUnauthorized: false });
  const ask = async (...words) => {
    socket.write(`*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join('')}`);
    return String((await once(socket, 'data'))[0]).trim();
  };
  try {
    assert.equal(await ask('AUTH', tokens.ops), '+OK');
    const replies = [];
    for (const command of commands) replies.push(await ask(...command));
    return replies;
  } finally {
    socket.destroy();
  }
}

test('sets, sorted sets and lists are shown in pages, as text', { skip }, async () => {
  // Only two of these fit into one answer.
  const large = ['a', 'b', 'c'].map((letter) => letter.repeat(400_000));
  const written = await redis(['SELECT', '1'], ['SADD', 'tags', '<b>new</b>'], ['ZADD', 'ranks', '1.5', 'ada', '-inf', 'bob'], ['RPUSH', 'jobs', ...large, 'last']);
  assert.deepEqual(written, ['+OK', ':1', ':2', ':4']);
  await as('ops', 'cache?namespace=redis-1', async (page) => {
    const row = (name) => page.getByRole('row', { name });
    await row('tags set (1)').getByRole('link').click();
    await row('1 <b>new</b>').waitFor();
    await row('ranks sorted set (2)').getByRole('link').click();
    await row('-Infinity bob').waitFor();
    await row('1.5 ada').waitFor();
    await row('jobs list (4)').getByRole('link').click();
    await page.getByText('1–2 of 4').waitFor();
    await page.getByRole('button', { name: 'Next' }).click();
    await row('3 last').waitFor();
    await page.getByRole('button', { name: '2', exact: true }).click();
    await page.getByText(/first 64.* of 391 KiB/).waitFor();
    await page.getByRole('button', { name: 'Previous' }).click();
    await page.getByText('1–2 of 4').waitFor();
  });
});

test('a stream is shown by entry, also without any, and with its groups', { skip }, async () => {
  const added = [['XADD', 'events', '1-1', 'kind', '<b>new</b>', 'user', 'ada'], ['XADD', 'drained', 'MAXLEN', '0', '1-1', 'kind', 'old']];
  added.push(['XGROUP', 'CREATE', 'events', 'idle', '0'], ['XGROUP', 'CREATE', 'events', 'mailers', '0'], ['XREADGROUP', 'GROUP', 'mailers', 'm1', 'STREAMS', 'events', '>']);
  const written = await redis(['SELECT', '1'], ['EVAL', `${added.map((words) => `redis.call('${words.join("', '")}')`).join(' ')} return 1`, '0']);
  assert.deepEqual(written, ['+OK', ':1']);
  await as('ops', 'cache?namespace=redis-1', async (page) => {
    const row = (name) => page.getByRole('row', { name });
    await row('events stream (1)').getByRole('link').click();
    await row('1-1 kind: <b>new</b>, user: ada').waitFor();
    await row('idle 0 0 1 0-0').waitFor();
    await row('mailers 1 1 0 1-1').waitFor();
    await page.getByRole('button', { name: '1-1', exact: true }).click();
    await page.getByRole('group', { name: 'user' }).getByText('ada').waitFor();
    await row(/^drained stream/).getByRole('link').click();
    await page.getByText('No entries.').waitFor();
    await page.getByText('No groups.').waitFor();
  });
});

test('the longest keys of a Redis client are opened', { skip }, async () => {
  const written = await redis(['SELECT', '2'], ['SET', 'k'.repeat(1_501), 'far down', 'EX', '7200'], ['RPUSH', 'l'.repeat(8_000), 'an item']);
  assert.deepEqual(written, ['+OK', '+OK', ':1']);
  await as('ops', 'cache?namespace=redis-2', async (page) => {
    await page.getByRole('link', { name: /^kkk/ }).click();
    await page.getByRole('group', { name: 'Value' }).getByText('far down').waitFor();
    await page.getByText('Only a Redis client can replace or delete').waitFor();
    assert.equal(await page.getByRole('button', { name: 'Delete key' }).count(), 0);
    await page.getByRole('link', { name: /^lll/ }).click();
    await page.getByRole('cell', { name: 'an item' }).waitFor();
  });
});

test('a hash of a Redis client is shown and changed by field', { skip }, async () => {
  const many = Array.from({ length: 600 }, (_, at) => [`sku-${at}`, at === 599 ? `${'x'.repeat(1_500)}end` : '1']);
  assert.deepEqual(await redis(['HSET', 'cart', 'apples', '2', 'pears', '5'], ['HSET', 'cart', ...many.flat()]), [':2', ':600']);
  await as('ops', 'cache?namespace=redis-0', async (page) => {
    await page.getByRole('row', { name: /^cart hash/ }).getByRole('link').click();
    await page.getByRole('searchbox', { name: 'Fields' }).fill('pears');
    await page.getByRole('row', { name: 'pears 5' }).waitFor();
    await act(page, 'Set TTL', /Saved/, { TTL: '10m' });
    await page.getByText(/TTL\d+ min/).first().waitFor();
    await act(page, 'Add field', /exists/, { Field: 'pears', Value: 'lost' });
    await act(page, 'Add field', /Added/, { Field: 'large', Value: 'x'.repeat(65_000) });
    await page.getByRole('button', { name: 'pears' }).click();
    await act(page, 'Edit field', /Saved/, { Value: 'six' });
    await page.getByRole('group', { name: 'Value' }).getByText('six').waitFor();
    await act(page, 'Delete field', /Deleted/);
    await page.getByRole('searchbox', { name: 'Fields' }).fill('');
    await page.getByText('of 602').waitFor();
    await act(page, 'Add field', /Added/, { Field: 'plums' });
    await page.getByText('of 603').waitFor();
    await page.getByRole('searchbox', { name: 'Fields' }).fill('599');
    await page.getByRole('button', { name: 'sku-599' }).click();
    await page.getByText(/^x{1500}end$/).waitFor();
    await isAccessible(page, 'hash');
    await page.getByText(/TTL\d+ min/).first().waitFor();
    await act(page, 'Delete key', /Deleted/);
    await page.getByText('No keys.').waitFor();
  });
});

test('a schedule publishes, says why it fails, and is paused and deleted', { skip }, () =>
  as('ops', 'schedules', async (page) => {
    await ctl('queue', 'create', 'ticks', '--partitions', '1', '--max-length', '1');
    const form = { Name: 'tick', 'Queue or topic': 'ticks', Message: 'now' };
    await act(page, 'Add schedule', /five fields/, { ...form, 'Cron expression': 'often' });
    await act(page, 'Add schedule', /Saved/, { ...form, 'Cron expression': '* * * * * *' });
    await page.getByRole('row', { name: /^tick .* UTC queue ticks .*failing: / }).waitFor();
    await isAccessible(page, 'schedules');
    await page.getByRole('link', { name: 'Overview' }).click();
    await page.locator('.figure', { hasText: 'Failing schedules' }).getByRole('link').click();
    await page.getByRole('row', { name: /^tick / }).waitFor();
    assert.deepEqual((await described('queue', 'peek', 'ticks')).messages.map(({ data }) => data), ['now']);
    await act(page, 'Pause', /Paused/);
    await act(page, 'Resume', /Resumed/);
    await act(page, 'Delete', /Deleted/);
    await page.getByText('No schedules').waitFor();
    await ctl('queue', 'rm', 'ticks');
  }));

test('a topic passes a message to the queue that subscribes', { skip }, () =>
  as('ops', 'topics', async (page) => {
    await ctl('queue', 'create', 'billing');
    await act(page, 'Create topic', /Created/, { Name: 'orders' });
    await act(page, 'Subscribe', /region is named twice/, { Queue: 'billing', Filter: 'region=eu\nregion=us' });
    await act(page, 'Subscribe', /Subscribed/, { Queue: 'billing ', Filter: 'status=paid' });
    await page.getByRole('row', { name: /^billing status=paid/ }).waitFor();
    await act(page, 'Publish', /^Published to billing.$/, { Message: 'paid', Headers: 'status=paid' });
    await act(page, 'Publish', /nothing was published/, { Message: 'open', Headers: 'status=open' });
    assert.equal((await described('queue', 'peek', 'billing')).messages.length, 1);
    await page.getByRole('link', { name: 'billing' }).click();
    await page.getByText('Fed by topicsorders').getByRole('link', { name: 'orders' }).click();
    await act(page, 'Unsubscribe', /Unsubscribed/);
    await page.getByText('No subscriptions').waitFor();
    await act(page, 'Delete topic', /Deleted/, { Type: 'orders' });
    await page.getByText('No topics').waitFor();
    for (const method of ['Subscribe', 'Unsubscribe', 'DeleteTopic']) await audited('administered', 'ops', method);
  }));

test('a publish that is repeated after a failure, or a lost answer, is stored once', { skip }, async () => {
  await ctl('topic', 'create', 'news');
  await ctl('queue', 'create', 'roomy');
  await ctl('queue', 'create', 'tight', '--partitions', '1', '--max-length', '1');
  for (const queue of ['roomy', 'tight']) await ctl('topic', 'subscribe', 'news', queue);
  await ctl('queue', 'publish', 'tight', '--file', 'auth/rights');
  const depths = () => Promise.all(['roomy', 'tight'].map(async (queue) => (await described('queue', 'describe', queue)).ready));
  await as('ops', 'topics?topic=news', async (page) => {
    await page.getByRole('button', { name: 'Publish…' }).click();
    const question = page.getByRole('dialog');
    const publish = async (answer) => {
      await question.getByRole('button', { name: 'Publish' }).click();
      await question.getByText(answer).waitFor();
    };
    await question.getByLabel('Message').fill('hello');
    await publish('Some queues may have the message already');
    await ctl('queue', 'purge', 'tight');
    await page.route('**/Publish', (route) => route.fetch().then(() => route.abort()), { times: 1 });
    await publish('may or may not have taken effect');
    await publish('Published to roomy and tight.');
    assert.deepEqual(await depths(), [1, 1]);
    await question.getByRole('button', { name: 'Close' }).click();
    await ctl('queue', 'purge', 'tight');
    await act(page, 'Publish', /Published/, { Message: 'hello' });
    assert.deepEqual(await depths(), [2, 1], 'another dialog publishes another message');
  });
});

test('users of memory are ranked for those who may read them, and a full quota is not healthy', { skip }, async () => {
  for (const [queue, messages] of [['acme.large', 12_000], ['acme.small', 1_000]]) {
    await ctl('queue', 'create', queue);
    const publishing = cluster.ctl('queue', 'publish', queue, '--delay', '1h');
    publishing.child.stdin.end('x\n'.repeat(messages));
    await publishing;
  }
  await ctl('user', 'add', 'monitor', '--allow', 'cluster read *', '--allow', 'queue read acme.small');
  tokens.monitor = await ctl('token', 'new', 'monitor');
  const ranked = (page) => page.getByRole('region', { name: 'Largest users of memory' }).getByRole('link', { name: /^acme/ });
  await as('ops', 'memory', async (page) => {
    await ranked(page).nth(1).waitFor();
    assert.deepEqual(await ranked(page).allTextContents(), ['acme.large', 'acme.small']);
    await page.getByRole('region', { name: 'Largest tenants' }).getByRole('row', { name: /^acme [\d.]+ MiB/ }).waitFor();
  });
  assert.deepEqual(await described('quota', 'set', 'acme', '--memory', '1Mi'), { tenant: 'acme', memory_bytes: 1 << 20 });
  await until(async () => (await described('quota', 'ls')).quotas[0].used_memory_bytes > 1 << 20, 'the quota is measured');
  await as('monitor', '', async (page) => {
    await page.getByRole('status').getByText(/^Degraded.*memory quota: acme/).waitFor();
    await page.getByRole('link', { name: 'Memory' }).click();
    await ranked(page).waitFor();
    assert.deepEqual(await ranked(page).allTextContents(), ['acme.small']);
  });
  await ctl('quota', 'rm', 'acme');
  for (const queue of ['acme.large', 'acme.small']) await ctl('queue', 'rm', queue);
});

test('a slow script, a hot key and a large queue are found on one page, by those who may read them', { skip }, async () => {
  const script = "local began = os.clock() while os.clock() - began < 0.15 do end return redis.call('INCR', KEYS[1])";
  const hash = createHash('sha1').update(script).digest('hex');
  assert.deepEqual(await redis(['SELECT', '3'], ['EVAL', script, '1', 'report']), ['+OK', ':1']);
  await ctl('queue', 'create', 'backlog');
  const publishing = cluster.ctl('queue', 'publish', 'backlog');
  publishing.child.stdin.end(`${'x'.repeat(2_000)}\n`.repeat(3_000));
  await publishing;
  await redis(['SELECT', '3'], ...Array.from({ length: 2_500 }, () => ['GET', 'front-page']));
  const row = (page, table, name) => page.getByRole('region', { name: table, exact: true }).getByRole('row', { name });
  await as('ada', 'diagnostics', async (page) => {
    await row(page, 'Slow scripts', new RegExp(`^${hash} [\\d,]+ ms redis-3 report ops 127`)).waitFor();
    await row(page, 'Hottest', /^key redis-3 front-page \d/).waitFor();
    await row(page, 'Largest', /^queue /).first().getByText('3,000 messages').waitFor();
    await isAccessible(page, 'diagnostics');
  });
  await as('shop', 'diagnostics', async (page) => {
    for (const table of ['Slow requests', 'Hottest', 'Largest']) await row(page, table, /./).first().waitFor();
    assert.doesNotMatch(await page.locator('main').textContent(), /redis-3|front-page|backlog|ops/);
  });
  await ctl('queue', 'rm', 'backlog');
});

test('lockstepctl takes an https endpoint, lists only jobs, and names the right that is missing', { skip }, async () => {
  await ctl('semaphore', 'resize', 'licences', '--size', '2');
  await ctl('job', 'run', 'report', '--every', '1d', '--once', '--', 'true');
  const { jobs } = await described('--endpoints', `https://${cluster.client.LOCKSTEP_ENDPOINTS}`, 'job', 'ls', '--limit', '1');
  assert.deepEqual(jobs.map((job) => [job.name, job.every_ms]), [['report', 86_400_000]]);
  await writeFile(path('shop.token'), tokens.shop);
  await assert.rejects(ctl('--token-file', 'shop.token', 'lock', 'run', 'a', '--', 'true'), /"shop" may not do this: it lacks a rule that begins with `lock use`/);
});

test('rights to a prefix list its queues, and show no others and no values', { skip }, async () => {
  await ctl('queue', 'create', 'shop/orders');
  await ctl('cache', 'ns', 'create', 'private');
  await ctl('cache', 'put', 'private', 'pin', '1234');
  await as('shop', 'queues', async (page) => {
    await page.getByRole('link', { name: 'shop/orders' }).waitFor();
    await page.getByText('Queues1', { exact: true }).waitFor();
    assert.deepEqual(await page.getByRole('rowheader').allTextContents(), ['shop/orders']);
    const ask = async (name, message) => (await import('./console/calls.js')).call(name, message).catch((fault) => fault.code);
    for (const call of [['value', { namespace: 'private', key: btoa('pin') }], ['hash-field', { namespace: 'shop', key: 'YQ==', name: '' }], ['stream-groups', { namespace: 'private', key: 'YQ==' }], ['queue-page', { prefix: 'm' }], ['queues', { prefix: 'm' }]]) {
      assert.equal(await page.evaluate(`(${ask})(...${JSON.stringify(call)})`), 'permission_denied', call[0]);
    }
  });
});

test('a user with rights to single names clicks through to them', { skip }, async () => {
  await ctl('queue', 'create', 'mails-2');
  await ctl('cache', 'ns', 'create', 'prices');
  await ctl('cache', 'put', 'prices', 'list', 'a\r\nb');
  await ctl('user', 'add', 'app', '--allow', 'queue use mails', '--allow', 'cache use prices');
  tokens.app = await ctl('token', 'new', 'app');
  await as('app', '', async (page) => {
    for (const [list, name] of [['Queues', 'mails'], ['Cache', 'prices']]) {
      await page.getByRole('link', { name: 'Overview' }).click();
      await page.getByRole('region', { name: 'Your rights' }).getByRole('link', { name: list }).click();
      await page.getByRole('rowheader').waitFor();
      assert.deepEqual(await page.getByRole('rowheader').allTextContents(), [name]);
    }
    await page.getByRole('link', { name: 'prices' }).click();
    await page.getByRole('link', { name: 'list' }).click();
    await page.getByRole('button', { name: 'Edit value' }).click();
    for (const [encoding, shown] of [['hex', '61 0d 0a 62'], ['text', 'a\nb']]) {
      await page.getByLabel('Encoding').selectOption(encoding);
      await until(async () => (await page.locator('textarea').inputValue()) === shown, shown);
    }
    await page.getByRole('button', { name: 'Save' }).click();
    await page.getByText('Saved.').waitFor();
    assert.equal(await ctl('cache', 'get', 'prices', 'list'), 'a\r\nb');
  });
});

test('dead letters in a dead-letter queue are counted and linked, and Purge says that they go', { skip }, async () => {
  await ctl('queue', 'create', 'failed');
  await ctl('queue', 'create', 'tasks', '--max-deliveries', '1', '--dead-letter-queue', 'failed');
  const publishing = cluster.ctl('queue', 'publish', 'tasks');
  publishing.child.stdin.end('a\nb\n');
  await publishing;
  await assert.rejects(ctl('queue', 'consume', 'tasks', '--count', '2', '--exec', 'false'));
  await until(async () => (await described('queue', 'describe', 'failed')).ready === 2, 'they have moved');
  await as('ops', '', async (page) => {
    await page.getByText('Dead messages2').getByRole('link').click();
    await page.getByRole('row', { name: /^failed 2 0 0 2 / }).waitFor();
    await page.getByRole('link', { name: 'tasks' }).click();
    await page.getByText('Dead02 moved to failed').waitFor();
    await page.getByRole('link', { name: 'Dead letters' }).click();
    await page.getByText('2 dead letters of this queue moved to').getByRole('link').click();
    await page.getByText('2 from other queues').waitFor();
    await page.getByRole('button', { name: 'Purge' }).click();
    await page.getByRole('dialog').getByText('also deletes the 2 dead letters').waitFor();
    const age = () => page.evaluate(async () => (await (await import('/console/calls.js')).call('queues', { prefix: 'failed', rows: 1 })).all.oldestAgeMs);
    const first = await age();
    await until(async () => (await age()) > first, 'the totals age while nothing is written');
  });
});

test('the right to use a name creates its queue and its namespace', { skip }, async () => {
  await ctl('user', 'add', 'team', '--allow', '* use team');
  tokens.team = await ctl('token', 'new', 'team');
  await as('team', 'queues', async (page) => {
    await act(page, 'Create queue', /queue use other/, { Name: 'other' });
    await act(page, 'Create queue', /Created/, { Name: 'team' });
  });
  await as('team', 'cache', (page) => act(page, 'Create namespace', /Created/, { Name: 'team' }));
});

test('a large token of a slow issuer signs in with the rights of its groups', { skip }, async () => {
  const groups = (length) => [...Array.from({ length }, (_, at) => `engineering-platform-services-team-${at}`), 'On Call'];
  await ctl('user', 'add', 'oidc-group:On%20Call', '--allow', 'queue read mails');
  tokens['oidc:ann'] = issuer.token(512, { sub: 'ann', groups: groups(240) });
  await writeFile(path('ann.token'), tokens['oidc:ann']);
  const caller = await until(() => described('--token-file', 'ann.token', '--only-endpoints', 'whoami').catch(() => {}), 'the node has the keys');
  assert.deepEqual(caller.rules, ['queue read mails']);
  await as('oidc:ann', 'queues', async (page) => {
    await page.getByRole('link', { name: 'mails' }).waitFor();
    await page.getByRole('button', { name: 'Sign out' }).click();
    await signIn(page, issuer.token(384, { sub: 'ann', groups: groups(400) }));
    await page.getByRole('alert').getByText('fewer groups').waitFor();
    assert.deepEqual(await page.context().cookies(), []);
  });
});

test('an issuer’s token signs in, unless it is for another audience or has expired', { skip }, async () => {
  await ctl('user', 'add', 'oidc:bob', '--allow', '* read *');
  tokens['oidc:bob'] = issuer.token(256, { sub: 'bob' });
  await as('oidc:bob', '', async (page) => {
    await page.getByRole('button', { name: 'Sign out' }).click();
    for (const [claims, why] of [[{ aud: 'wiki' }, /audience/], [{ exp: Date.now() / 1000 - 3_600 }, /expired/]]) {
      await signIn(page, issuer.token(256, { sub: 'bob', ...claims }));
      await page.getByRole('alert').getByText(why).waitFor();
    }
    assert.deepEqual(await page.context().cookies(), []);
  });
});

const noPlugin = skip || (!existsSync(PLUGIN) && `no ${PLUGIN}`);

test('kubectl lockstep console serves a signed-in user, also when pods go', { skip: noPlugin }, async () => {
  const kubernetes = await startKubernetes(cluster.nodes.map((node) => node.url));
  await writeFile(path('kubeconfig'), kubernetes.kubeconfig);
  // Without the environment, whose proxy and cluster are not the test's.
  const plugin = spawn(PLUGIN, ['--kubeconfig', path('kubeconfig'), 'console', '--port', '0'], { env: {}, stdio: ['ignore', 'pipe', 'inherit'] });
  try {
    const { value: url } = await createInterface(plugin.stdout)[Symbol.asyncIterator]().next();
    assert.match(url, /^https:\/\/127.0.0.1:\d+\/$/);
    const look = async (page) => {
      const [, number] = /node-(\d)/.exec(await page.getByText(/^via node/).textContent());
      kubernetes.deletePod(`demo-${number - 1}`);
      await page.getByText(new RegExp(`^via node-[^${number}]`)).waitFor();
      await act(page, 'Create topic', /Created/, { Name: 'tunnelled' });
    };
    await as('ops', 'topics', look, url);
    assert.deepEqual(kubernetes.forwarded.filter((one) => !one.endsWith(':7402')), []);
  } finally {
    plugin.kill();
  }
});

test('the cluster page shows users and certificates, and transfers leads', { skip }, () =>
  as('ops', 'cluster', async (page) => {
    await page.getByRole('row', { name: /^ada viewer/ }).waitFor();
    await page.getByRole('row', { name: /^node-2 spiffe:.* in \d+ d.* required/ }).waitFor();
    await isAccessible(page, 'cluster');
    await act(page, 'Transfer leadership from node-2', /shards? transferred/);
    await audited('administered', 'ops', 'TransferLeaders');
    await act(page, 'Let node-2 lead again', /Done/);
    await page.getByRole('button', { name: 'Transfer leadership from node-2' }).waitFor();
  }));

test('a reader changes nothing, and is signed out when deleted', { skip }, () =>
  as('ada', 'queues?queue=mails', async (page) => {
    await page.getByText('Visibility timeout').waitFor();
    assert.equal(await page.locator('main').getByRole('button').count(), 0);
    const purge = async () => (await import('./console/calls.js')).queues('Purge', { queue: 'mails' }).catch((fault) => fault.code);
    assert.equal(await page.evaluate(purge), 'permission_denied');
    await audited('denied', 'ada', 'Purge');
    await ctl('user', 'rm', 'ada');
    await page.getByLabel('Token').waitFor();
  }));

test('a token of the nodes’ files signs in without a majority', { skip }, async () => {
  await Promise.all([cluster.kill(1), cluster.kill(2)]);
  await as('ops', '', (page) => page.getByText('No shard has a majority').waitFor());
});
