// The console of a real cluster with TLS and users: signing in, changes, rights and the audit log.

import assert from 'node:assert/strict';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, before, test } from 'node:test';

import { isAccessible, launch, open, signIn } from './browser.js';
import { Cluster, skip, until } from './nodes.js';

const cluster = new Cluster();
const path = (name) => join(cluster.dir, name);
const ctl = async (...args) => (await cluster.ctl(...args)).stdout.trim();
const tokens = {};
let browser;

before(async () => {
  if (skip) return;
  await ctl('certs', 'init', 'pki');
  for (const id of [1, 2, 3]) await ctl('certs', 'issue', 'pki', '--node', `node-${id}`, '--address', '127.0.0.1');
  await mkdir(path('auth'));
  await writeFile(path('auth/rights'), 'ops * admin *\n');
  tokens.ops = await ctl('token', 'new', 'ops', '--add-to', 'auth/tokens');
  await writeFile(path('ops.token'), tokens.ops);
  cluster.client = { LOCKSTEP_CA: 'pki/ca.crt', LOCKSTEP_TOKEN_FILE: 'ops.token' };
  await cluster.found((name) => ({ LOCKSTEP_TLS_DIR: path(`pki/${name}`), LOCKSTEP_AUTH_DIR: path('auth'), LOCKSTEP_AUDIT_FILE: path(`${name}.audit`) }));
  await ctl('role', 'add', 'viewer', '--allow', '* read *');
  await ctl('user', 'add', 'ada', '--role', 'viewer');
  tokens.ada = await ctl('token', 'new', 'ada');
  await ctl('queue', 'create', 'mails');
  browser = await launch();
});

after(async () => {
  await browser?.close();
  await cluster.stop();
});

/** Runs `look` on a page where `user` has signed in. */
async function as(user, where, look) {
  const { page, wrong } = await open(browser, `${cluster.nodes[0].url}#/${where}`, { ignoreHTTPSErrors: true });
  try {
    await signIn(page, tokens[user]);
    await page.getByRole('button', { name: `Sign out ${user}` }).waitFor();
    await look(page);
    assert.deepEqual(wrong, []);
  } finally {
    await page.close();
  }
}

/** Makes a change, and expects the dialog's answer. */
async function act(page, label, answer, typed) {
  await page.getByRole('button', { name: `${label}…` }).click();
  const question = page.getByRole('dialog');
  if (typed) await question.getByRole('textbox').fill(typed);
  await question.getByRole('button', { name: label }).click();
  assert.match(await question.getByRole('status').filter({ hasText: /./ }).textContent(), answer);
  await page.keyboard.press('Escape');
  await question.waitFor({ state: 'detached' });
}

const audited = (event, who, method) =>
  until(async () => {
    const lines = (await readFile(path('node-1.audit'), 'utf8')).split('\n').slice(0, -1).map((line) => JSON.parse(line));
    return lines.some((line) => line.event === event && line.who === who && line.method.endsWith(method));
  }, `the audit log has ${method}`);

test('the cookie is out of reach of scripts and other sites, and signing out removes it', { skip }, () =>
  as('ops', '', async (page) => {
    const [{ httpOnly, secure, sameSite }] = await page.context().cookies();
    assert.deepEqual({ httpOnly, secure, sameSite }, { httpOnly: true, secure: true, sameSite: 'Strict' });
    await page.getByRole('button', { name: 'Sign out' }).click();
    await signIn(page, 'ops.wrong');
    await page.getByRole('alert').waitFor();
    assert.deepEqual(await page.context().cookies(), []);
  }));

test('changes to a queue take effect, and are audited', { skip }, () =>
  as('ops', 'queues?queue=mails', async (page) => {
    await act(page, 'Publish', /stored in partition/, '<b>hello</b>');
    await page.getByRole('row', { name: /^Messages of partition \d+ \d+ 1 / }).getByRole('link').click();
    await page.getByText('<b>hello</b>').waitFor();
    await act(page, 'Pause', /Done/);
    await act(page, 'Resume', /Done/);
    await act(page, 'Redrive', /0 messages/);
    await act(page, 'Drop dead', /0 messages dropped/, 'mails');
    await act(page, 'Purge', /1 message dropped/, 'mails');
    for (const method of ['UpdateQueue', 'Redrive', 'Purge']) await audited('administered', 'ops', method);
  }));

test('the cluster page shows users and certificates, and transfers leads', { skip }, () =>
  as('ops', 'cluster', async (page) => {
    await page.getByRole('row', { name: /^ada viewer/ }).waitFor();
    await page.getByRole('row', { name: /^node-2 spiffe:.* in \d+ d.* required/ }).waitFor();
    await isAccessible(page, 'cluster');
    await act(page, 'Transfer leads of node-2', /leads? transferred/);
    await audited('administered', 'ops', 'TransferLeaders');
  }));

test('a reader changes nothing, and is signed out when deleted', { skip }, () =>
  as('ada', 'queues?queue=mails', async (page) => {
    await act(page, 'Purge', /may not/, 'mails');
    await audited('denied', 'ada', 'Purge');
    await ctl('user', 'rm', 'ada');
    await page.getByLabel('Token').waitFor();
  }));

test('a token of the nodes’ files signs in without a majority', { skip }, async () => {
  await Promise.all([cluster.kill(1), cluster.kill(2)]);
  await as('ops', '', (page) => page.getByText('No shard has a majority').waitFor());
});
