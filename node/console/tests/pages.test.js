// Every page in a browser, against fixtures.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';

import { isAccessible, launch, loaded, open, signIn } from './browser.js';
import { GET_STATUS, HOSTILE_NAMES, NOW, Refused, TOKEN, fixtures, guarded, signedIn } from './fixtures.js';
import { until } from './nodes.js';
import { start } from './server.js';

const PAGES = ['overview', 'locks', 'locks?lock=migrate/schema', 'locks?session=0000000000000001', 'sessions', 'jobs', 'queues', 'queues?queue=mails', 'queues?queue=mails&tab=dead', 'topics', 'topics?topic=orders', 'cache', 'cache?states=1', 'cache?namespace=flags&key=user:1042', 'cluster', 'memory', 'diagnostics'];

let browser;
before(async () => {
  browser = await launch();
});
after(() => browser?.close());

/** Runs `look` on a page that a server with this fixture serves. */
async function on(fixture, path, look, options) {
  const server = await start(fixture);
  const { page, wrong } = await open(browser, `${server.url}#/${path}`, options);
  try {
    await look(page, server);
    assert.deepEqual(wrong, [], path);
  } finally {
    await page.close();
    await server.stop();
  }
}

/** Runs `look` on each of these pages in turn. */
const onEach = (fixture, paths, look, options) =>
  on(
    fixture,
    paths[0],
    async (page, server) => {
      for (const path of paths) {
        await page.goto(`${server.url}#/${path}`);
        await loaded(page);
        await look(page, path);
      }
    },
    options,
  );

test('vendored files are what their list says', () => {
  const vendor = new URL('../pages/vendor/', import.meta.url);
  const lines = readFileSync(new URL('LICENSES.txt', vendor), 'utf8').matchAll(/^([0-9a-f]{64}) {2}(\S+)/gm);
  const found = [...lines];
  assert.equal(found.length, 5);
  for (const [, hash, file] of found) {
    assert.equal(createHash('sha256').update(readFileSync(new URL(file, vendor))).digest('hex'), hash, file);
  }
});

for (const colorScheme of ['light', 'dark']) {
  test(`axe has nothing against any page, ${colorScheme}`, async () => {
    const bare = PAGES.filter((path) => !path.includes('?'));
    for (const [fixture, paths] of Object.entries({ healthy: PAGES, lost: bare, moving: ['cluster'], empty: ['queues'] })) {
      await onEach(signedIn(fixtures[fixture]), paths, (page, path) => isAccessible(page, `${fixture}, ${path}`), { colorScheme });
    }
    const signingIn = async (page) => {
      await page.getByLabel('Token').waitFor();
      await isAccessible(page, 'signing in');
    };
    await on(guarded(fixtures.healthy), '', signingIn, { colorScheme });
  });
}

test('names are text, whatever they are', async () => {
  const [name] = HOSTILE_NAMES;
  const at = encodeURIComponent(name);
  const paths = [...PAGES.filter((path) => !path.includes('?')), `locks?lock=${at}`, 'locks?session=0000000000000001', `queues?queue=${at}`, `queues?queue=${at}&tab=dead`, `topics?topic=${at}`, `cache?namespace=${at}&key=${at}`, `cache?namespace=${at}&key=hash`];
  await onEach(fixtures.hostile, paths, async (page, path) => {
    await page.locator('main').getByText(name).first().waitFor();
    assert.equal(await page.evaluate(() => globalThis.hit), undefined, path);
    assert.equal(await page.locator('body img, body script, [onerror], a[href^="javascript:"]').count(), 0, path);
  });
});

test('a name cannot hide what it is', async () => {
  await on(fixtures.hostile, 'locks', (page) => page.getByRole('link', { name: 'safe\\u{202e}gnp.exe', exact: true }).waitFor());
});

test('the sentence follows the cluster, and says what happened', async () => {
  await on(fixtures.healthy, '', async (page, server) => {
    const sentence = page.getByRole('status');
    await sentence.getByText('All 3 nodes are ready').waitFor();
    server.fixture = fixtures.degraded;
    await sentence.getByText('node-3 is unreachable.').waitFor({ timeout: 3_000 });
    await page.getByRole('cell', { name: 'node-1 leads shards 2, 5 and 8' }).waitFor();
    server.fixture = fixtures.lost;
    await sentence.getByText('No shard has a majority').waitFor({ timeout: 3_000 });
    assert.ok(!server.calls.includes(GET_STATUS), 'it all came as events');
    await server.stop();
    await sentence.getByText('The node that served this page is not responding').waitFor({ timeout: 3_000 });
    assert.equal(await page.locator('.nodes, .figures, .sign.good').count(), 0, 'nothing shows the dead node as ready');
  });
});

test('without a majority every page loads and says what is missing', async () => {
  for (const [path, words] of [['', 'No shard has a majority'], ['locks', 'no leader of shard 0'], ['queues', 'no leader of shard 0'], ['cache', 'no leader of shard 0'], ['sessions', 'no leader of shard 0'], ['jobs', 'no leader of shard 0'], ['topics', 'no leader of shard 0'], ['cluster', 'unreachable']]) {
    await on(fixtures.lost, path, (page) => page.locator('main').getByText(words).first().waitFor());
  }
});

test('a quota is shown with its use, once that is measured', async () => {
  await on(fixtures.healthy, 'memory', async (page) => {
    await page.getByRole('row', { name: /^shop 100 MiB of 256 MiB SyncCluster/ }).waitFor();
    await page.getByRole('row', { name: /^search – of 64 MiB/ }).waitFor();
  });
});

const RECORDS = 'lockstep.lock.v1.LockService/ListLockRecords';

/** The texts of the table of jobs. */
async function jobRows(page) {
  await page.getByRole('link', { name: 'billing/export' }).waitFor();
  await loaded(page);
  return page.locator('tbody tr').evaluateAll((rows) => rows.map((row) => [...row.cells].map((cell) => cell.textContent.trim())));
}

test('a job is on schedule, running, failed or ahead of its time', async () => {
  const look = async (page) =>
    assert.deepEqual(await jobRows(page), [
      ['billing/export', '1 h', 'none', 'overdue by 3 h 2 min', 'failed', '–'],
      ['cleanup', '1 h', '2026-03-14 14:00:00 UTC', 'in 57 min', 'completed', '–'],
      ['digest', '1 h', '2026-03-15 14:00:00 UTC', 'in 1 d: a clock is or was wrong', 'completed', '–'],
      ['migrate/schema', '1 h', '2026-03-14 13:00:00 UTC', 'due for 2 min', 'running for 12 min', 'invoice-export/8 on batch-1'],
    ]);
  await on(fixtures.healthy, 'jobs', look, { timezoneId: 'Asia/Tokyo' });
});

const SCHEDULES = 'lockstep.queue.v1.ScheduleService/ListSchedules';

function schedule(name, timeZone, more) {
  const times = { lastMs: String(NOW), nextMs: String(NOW + 86_400_000) };
  return { name, spec: { cron: '2 15 * * *', timeZone, queue: 'mails' }, skipped: '0', ...times, ...more };
}

test('the times of schedules and jobs are in their own zone, and name it', async () => {
  const job = { ...fixtures.healthy[RECORDS]({}).records[1], cron: '0 * * * *', timeZone: 'Europe/Berlin' };
  const schedules = [schedule('known', 'Europe/Berlin'), schedule('new', 'Mars/Olympus')];
  const fixture = { ...fixtures.healthy, [RECORDS]: { records: [job] }, [SCHEDULES]: { schedules } };
  const times = { schedules: ['2026-03-14 15:02:00 Europe/Berlin', '2026-03-14 14:02:00 UTC'], jobs: ['2026-03-14 15:00:00 Europe/Berlin'] };
  const look = async (page, path) => {
    for (const name of times[path]) await page.getByRole('cell', { name }).waitFor();
  };
  await onEach(fixture, Object.keys(times), look, { timezoneId: 'Asia/Tokyo' });
});

test('the overview counts the schedules that fail, and leads to the cause', async () => {
  const error = 'the queue is full';
  const schedules = [schedule('fine', 'UTC'), schedule('full', 'UTC', { error }), schedule('off', 'UTC', { error, paused: true })];
  await on({ ...fixtures.healthy, [SCHEDULES]: { schedules } }, 'overview', async (page) => {
    const figure = page.locator('.figure', { hasText: 'Failing schedules' });
    assert.equal(await figure.locator('dd').textContent(), '1see why');
    await isAccessible(page, 'failing schedules');
    await figure.getByRole('link').click();
    await page.getByText(`failing: ${error}`).waitFor();
  });
});

test('empty diagnostics claim nothing about what the user may not see', async () => {
  const none = { scripts: [], requests: [], items: [] };
  const calls = ['ListSlowRequests', 'ListHottest', 'ListLargest'].map((method) => [`lockstep.diagnostics.v1.DiagnosticsService/${method}`, none]);
  await onEach({ ...fixtures.healthy, ...Object.fromEntries(calls) }, ['diagnostics'], async (page) => {
    assert.equal(await page.getByRole('cell', { name: 'that you may see' }).count(), 3);
  });
});

test('what is protected from deletion says so, and how to lift that', async () => {
  const [QUEUE, NAMESPACE] = ['lockstep.queue.v1.QueueService/GetQueue', 'lockstep.cache.v1.CacheService/GetNamespace'];
  for (const [get, kind, path, name, manager, remedy] of [
    [QUEUE, 'queue', 'queues', 'mails', '', 'lockstepctl queue update --deletion-protection=false mails'],
    [QUEUE, 'queue', 'queues', 'mails', 'SyncQueue shop/mails', 'in SyncQueue shop/mails, which manages it'],
    [NAMESPACE, 'namespace', 'cache', 'flags', '', 'lockstepctl cache ns update --deletion-protection=false flags'],
  ]) {
    const found = fixtures.healthy[get]({ name });
    const kept = { ...found[kind], manager, settings: { ...found[kind].settings, deletionProtection: true } };
    await on({ ...signedIn(fixtures.healthy), [get]: { ...found, [kind]: kept } }, `${path}?${kind}=${name}`, async (page) => {
      await page.getByRole('button', { name: `Delete ${kind}…` }).click();
      const dialog = page.getByRole('dialog', { name: `${name} is protected from deletion` });
      await dialog.getByText(remedy).waitFor();
      assert.deepEqual(await dialog.locator('input, .actions button').allTextContents(), ['Close']);
    });
  }
});

test('jobs are on the first page, although many semaphores sort before them', async () => {
  const { records } = fixtures.healthy[RECORDS]({});
  const all = [...Array.from({ length: 110 }, (_, at) => ({ name: `a/${at}`, size: 5 })), ...records];
  const list = ({ pageSize, pageToken }) => {
    const end = Number(pageToken) + pageSize;
    return { records: all.slice(Number(pageToken), end), nextPageToken: end < all.length ? String(end) : '' };
  };
  await on({ ...fixtures.healthy, [RECORDS]: list }, 'jobs', async (page) => assert.equal((await jobRows(page)).length, 4));
});

test('what is gone is not shown, and what cannot be renewed is marked and stops ageing', async () => {
  const [GET_SESSION, LIST_LOCKS] = ['GetSession', 'ListLocks'].map((method) => `lockstep.lock.v1.LockService/${method}`);
  await on({ ...fixtures.healthy }, 'locks?session=0000000000000001', async (page, server) => {
    const details = page.locator('.details');
    await details.getByRole('link', { name: 'orders/41' }).waitFor();
    const held = page.getByRole('row', { name: /^reports.daily/ }).locator('time');
    await held.waitFor();
    server.fixture[GET_SESSION] = new Refused(404, 'not_found', 'SESSION_NOT_FOUND', 'the session has ended');
    server.fixture[LIST_LOCKS] = new Refused(503, 'unavailable', 'NO_LEADER', 'no leader');
    await details.getByText('the session has ended').waitFor();
    assert.equal(await details.getByRole('table').count(), 0);
    await page.getByText('no leader. Showing data from').waitFor();
    // Each answer sets the page's clock, so it is moved and drawn in one step.
    const age = await held.textContent();
    const later = await page.evaluate(() => {
      const { now } = Date;
      Date.now = () => now() + 600_000;
      dispatchEvent(new HashChangeEvent('hashchange'));
      return new Promise((drawn) => requestAnimationFrame(() => drawn(document.querySelector('tbody tr:last-child time').textContent)));
    });
    assert.equal(later, age);
    await page.goto(`${server.url}#/sessions?session=zzz`);
    await page.getByText('This is not the id of a session').waitFor();
  });
});

test('in a narrow window, a panel opens in sight', async () => {
  const look = async (page) => {
    await page.getByRole('link', { name: 'orders/00000' }).click();
    const { y } = await page.locator('.details').boundingBox();
    assert.ok(y > 0 && y < 700, `it is at ${y}`);
  };
  await on(fixtures.many, 'locks', look, { viewport: { width: 900, height: 700 } });
});

test('a dialog stays until its outcome is known, and outlasts its queue', async () => {
  await on(signedIn(fixtures.healthy), 'queues?queue=mails', async (page, server) => {
    const sent = Promise.withResolvers();
    await page.route('**/Purge', sent.resolve);
    await page.getByRole('button', { name: 'Purge…' }).click();
    const question = page.getByRole('dialog');
    await question.getByRole('textbox').fill('mails');
    await question.getByRole('button', { name: 'Purge' }).click();
    await question.getByText('Waiting for the answer').waitFor();
    assert.ok(await question.getByRole('button', { name: 'Cancel' }).isDisabled());
    for (const key of ['Escape', 'Escape']) await page.keyboard.press(key);
    server.fixture['lockstep.queue.v1.QueueService/GetQueue'] = new Refused(404, 'not_found', 'QUEUE_NOT_FOUND', 'there is no queue mails');
    await page.getByText('Visibility timeout').waitFor({ state: 'detached' });
    await (await sent.promise).abort();
    await question.getByText('may or may not have taken effect').waitFor();
  });
});

test('a user gets the buttons that its rules allow', async () => {
  for (const [rule, buttons] of [
    ['* read *', []],
    ['queue use mail*', ['Publish…', 'Cancel delayed…']],
    ['queue admin mail', []],
    ['cache admin *', []],
    ['queue admin mails', ['Publish…', 'Cancel delayed…', 'Pause…', 'Edit…', 'Purge…', 'Delete queue…']],
  ]) {
    const [service, verb, names] = rule.split(' ');
    await on(signedIn(fixtures.healthy, 'ada', [{ service, verb, names }]), 'queues?queue=mails', async (page) => {
      await page.getByText('Visibility timeout').waitFor();
      assert.deepEqual(await page.locator('main').getByRole('button').allTextContents(), buttons, rule);
    });
  }
});

test('a run that is completed between two calls has not failed', async () => {
  const [running] = fixtures.healthy[RECORDS]({}).records;
  const completed = { ...running, completedMs: running.begunMs, dueMs: String(Number(running.begunMs) + Number(running.periodMs)) };
  let calls = 0;
  const list = () => ({ records: [calls++ % 2 ? completed : running], nextPageToken: '' });
  await on({ ...fixtures.healthy, [RECORDS]: list }, 'jobs', async (page) => assert.equal((await jobRows(page))[0][4], 'completed'));
});

test('a node that refuses the stream is asked again and again instead', async () => {
  const events = new Refused(503, 'unavailable', 'OVERLOADED', 'too many viewers');
  await on({ ...fixtures.healthy, events }, '', async (page, server) => {
    await page.getByText('All 3 nodes are ready').waitFor();
    server.fixture = { ...fixtures.degraded, events };
    await page.getByText('node-3 is unreachable.').waitFor();
  });
});

test('signing in lasts until signing out, and no script can read the token', async () => {
  await on(guarded(fixtures.healthy), 'locks', async (page) => {
    await signIn(page, 'wrong');
    await page.getByRole('alert').getByText('the token is not known here').waitFor();
    await signIn(page, TOKEN);
    await page.getByRole('link', { name: 'orders/42' }).waitFor();
    assert.equal(await page.evaluate(() => localStorage.length + sessionStorage.length + document.cookie.length), 0);
    await page.reload();
    await page.getByRole('button', { name: 'Sign out ops' }).click();
    await page.getByLabel('Token').waitFor();
  });
});

test('the cluster page has users and certificates, and transfers leads', async () => {
  await on(signedIn(fixtures.healthy), 'cluster', async (page) => {
    await page.getByRole('row', { name: /^orders shop .* SyncUser shop\/orders/ }).waitFor();
    await page.getByRole('row', { name: /^shop lock use orders/ }).waitFor();
    await page.getByRole('row', { name: /^node-3 .* in 3 d/ }).locator('.sign.warning').waitFor();
    await page.getByRole('button', { name: 'Transfer leadership from node-2…' }).click();
    await page.getByText('lockstepctl leader transfer node-2').waitFor();
    await page.getByRole('dialog').getByRole('button', { name: 'Transfer' }).click();
    await page.getByText('2 shards transferred. It still leads 1 shard').waitFor();
  });
});

test('a chart draws what it has seen', async () => {
  await on(fixtures.healthy, 'queues', async (page) => {
    await page.getByRole('figure', { name: 'Backlog' }).getByText('ready: 22,448').waitFor();
    await page.getByRole('figure', { name: 'Messages per second' }).getByText('published: 0').waitFor();
    // Axes and labels are grey; the first line is green.
    const hasLine = (canvas) => canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height).data.some((red, at, all) => at % 4 === 0 && all[at + 3] > 200 && all[at + 1] - red > 80);
    await until(() => page.locator('canvas').first().evaluate(hasLine), 'a line is drawn');
  });
});

test('a change shows its line for the shell, and asks for the name where something is lost', async () => {
  await on(guarded(fixtures.healthy), 'queues?queue=mails', async (page) => {
    await page.getByLabel('Token').fill(TOKEN);
    await page.keyboard.press('Enter');
    await page.getByRole('button', { name: 'Purge…' }).click();
    const question = page.getByRole('dialog');
    await question.getByText('lockstepctl queue purge mails').waitFor();
    await isAccessible(page, 'purge');
    const purge = question.getByRole('button', { name: 'Purge' });
    assert.ok(await purge.isDisabled());
    await question.getByRole('textbox').fill('mails');
    await purge.click();
    await question.getByText('12 messages deleted.').waitFor();
    await question.getByRole('button', { name: 'Close' }).click();
    await page.getByRole('button', { name: 'Publish…' }).click();
    await question.getByLabel('Message').fill("it's $HOME");
    await question.getByText("printf %s 'it'\\''s $HOME' | lockstepctl queue publish --null mails").waitFor();
    await question.getByRole('button', { name: 'Publish' }).click();
    await question.getByText('Published to partition 2').waitFor();
    await page.keyboard.press('Escape');
    await question.waitFor({ state: 'detached' });
    // The same key has not closed the queue as well.
    await page.getByRole('button', { name: 'Publish…' }).waitFor();
    await page.getByRole('link', { name: 'Messages' }).click();
    await page.getByText('"template": "welcome"').waitFor();
    await isAccessible(page, 'messages');
  });
  await on(fixtures.healthy, 'queues?queue=mails', async (page) => {
    await page.getByText('Visibility timeout').waitFor();
    assert.equal(await page.getByRole('button', { name: 'Purge…' }).count(), 0);
    await page.getByRole('link', { name: 'Messages' }).click();
    await page.getByText('turn on authentication').waitFor();
  });
});

test('a page that the rights do not cover says so, and others work', async () => {
  await on(fixtures.limited, '', async (page) => {
    await page.getByRole('region', { name: 'Your rights' }).waitFor();
    await page.getByRole('link', { name: 'Cluster' }).click();
    await page.getByRole('status').getByText('Limited access. "orders" may not read everything').waitFor();
    await page.getByRole('link', { name: 'Locks' }).click();
    await page.getByRole('link', { name: 'orders/42' }).waitFor();
  });
});

test('among ten thousand, the server finds and sorts', async () => {
  await on(fixtures.many, 'queues', async (page) => {
    await page.getByText('Queues10,000').waitFor();
    await page.getByRole('link', { name: 'Ready' }).click();
    await page.getByRole('row', { name: /^tenant\/\d+ 10,006/ }).waitFor();
    await page.keyboard.press('/');
    // So slowly that a status comes meanwhile.
    await page.keyboard.type('tenant/0001', { delay: 120 });
    await page.getByText('tenant/00011').waitFor();
    assert.equal(await page.locator('tbody tr').count(), 10);
    assert.match(page.url(), /prefix=tenant%2F0001/);
  });
  await on(fixtures.many, 'locks', async (page) => {
    await page.getByRole('link', { name: 'Next 100' }).click();
    await page.getByRole('link', { name: 'orders/00199' }).waitFor();
    assert.equal(await page.locator('tbody tr').count(), 100);
  });
});

test('the list of queues does not wait for the totals', async () => {
  await on({ ...fixtures.many, queues: new Refused(503, 'unavailable', 'NO_ANSWER', 'too slow') }, 'queues', async (page) => {
    await page.getByRole('link', { name: 'Next 50' }).click();
    await page.getByRole('link', { name: 'tenant/00099' }).waitFor();
  });
});

test('binary and large values are shown in part, and cannot be damaged by an edit', async () => {
  await on(signedIn(fixtures.healthy), 'cache?namespace=flags', async (page) => {
    const value = page.getByRole('group', { name: 'Value' });
    await page.getByRole('link', { name: 'report:2026' }).click();
    await page.getByText('first 64 KiB of 3.0 MiB').waitFor();
    assert.equal(await page.getByRole('button', { name: 'Edit value…' }).count(), 0);
    await page.getByRole('link', { name: 'cart:1042' }).click();
    await page.getByRole('row', { name: 'sku-7731 2' }).waitFor();
    assert.equal(await page.getByRole('button', { name: 'Edit value…' }).count(), 0);
    await page.getByRole('link', { name: '0xff0001' }).click();
    await value.getByText('binary key').waitFor();
    await page.getByRole('link', { name: 'avatar:1042' }).click();
    await value.getByText('89 50 4e 47').waitFor();
    await page.getByRole('button', { name: 'Edit value…' }).click();
    assert.equal(await page.getByLabel('Encoding').inputValue(), 'hex');
    await isAccessible(page, 'editing a value');
  });
});

test('an edit sends the settings that it does not know, and the revision that was shown', async () => {
  const [GET, UPDATE] = ['GetQueue', 'UpdateQueue'].map((method) => `lockstep.queue.v1.QueueService/${method}`);
  const shown = fixtures.healthy[GET]({ name: 'mails' });
  const settings = { ...shown.queue.settings, ofTomorrow: 7 };
  const at = (revision) => ({ ...shown, queue: { ...shown.queue, settings, revision } });
  const sent = [];
  await on({ ...signedIn(fixtures.healthy), [GET]: at('1'), [UPDATE]: (asked) => sent.push(asked) }, 'queues?queue=mails', async (page, server) => {
    await page.getByRole('button', { name: 'Edit…' }).click();
    server.fixture[GET] = { ...at('2'), partitions: [{ ...shown.partitions[0], ready: '7654321' }] };
    await page.getByRole('cell', { name: '7,654,321' }).waitFor();
    await page.getByLabel('Visibility timeout').fill('soon');
    await page.getByRole('button', { name: 'Save' }).click();
    await page.getByText('Visibility timeout must be a whole number with a unit').waitFor();
    await page.getByLabel('Visibility timeout').fill('120s');
    await page.getByText('lockstepctl queue update --visibility=2m mails').waitFor();
    await isAccessible(page, 'editing a queue');
    await page.getByRole('button', { name: 'Save' }).click();
    await page.getByText('Saved.').waitFor();
    assert.deepEqual(sent, [{ name: 'mails', settings: { ...settings, visibilityMs: '120000' }, expectedRevision: '1' }]);
  });
});

test('keys lead everywhere', async () => {
  await on(fixtures.healthy, '', async (page) => {
    await page.getByRole('status').waitFor();
    await page.keyboard.press('2');
    await page.getByRole('link', { name: 'migrate/schema' }).focus();
    await page.keyboard.press('Enter');
    const details = page.getByRole('region', { name: 'migrate/schema', exact: true });
    await details.getByText('invoice-export').waitFor();
    await page.keyboard.press('Escape');
    await details.waitFor({ state: 'detached' });
  });
});

test('nothing is asked for while nobody looks', async () => {
  const server = await start(fixtures.healthy);
  const context = await browser.newContext();
  const page = await context.newPage();
  try {
    await page.clock.install({ time: NOW });
    await page.goto(server.url);
    await page.getByText('22,448').waitFor();
    const hide = (hidden) =>
      page.evaluate((value) => {
        Object.defineProperty(document, 'hidden', { value, configurable: true });
        document.dispatchEvent(new Event('visibilitychange'));
      }, hidden);
    await hide(true);
    await until(() => server.viewers === 0, 'the stream ends');
    const calls = server.calls.length;
    await page.clock.runFor(60_000);
    assert.equal(server.calls.length, calls);
    const asked = page.waitForResponse(/events/);
    await hide(false);
    await asked;
  } finally {
    await context.close();
    await server.stop();
  }
});
