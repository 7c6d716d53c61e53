// Makes the pictures in docs/use/console.md, of fixtures.

import { launch, loaded, open } from './browser.js';
import { NOW, fixtures, signedIn } from './fixtures.js';
import { start } from './server.js';

/** Queues whose numbers move, so that charts have something to show. */
function busy() {
  let [turn, published, acknowledged] = [0, 0, 0];
  const queues = (asked) => {
    const table = fixtures.healthy.queues(asked);
    turn += 1;
    published += Math.round(2_000 + 900 * Math.sin(turn / 5) + 150 * Math.sin(turn * 2));
    acknowledged += Math.round(2_000 + 100 * Math.sin(turn));
    return { ...table, all: { ...table.all, published, acknowledged, ready: table.all.ready + published - acknowledged } };
  };
  return { ...fixtures.healthy, queues };
}

/** The same for one queue. */
function busyQueue() {
  const GET = 'lockstep.queue.v1.QueueService/GetQueue';
  const { queues } = busy();
  const moving = (asked) => {
    const { published, acknowledged } = queues({}).all;
    const { queue, partitions: [first, ...others] } = fixtures.healthy[GET](asked);
    return { queue, partitions: [{ ...first, ready: String(4_600 + published - acknowledged), totals: { published, acknowledged } }, ...others] };
  };
  return { ...fixtures.healthy, [GET]: moving };
}

async function nodeDies(page, server) {
  server.fixture = fixtures.degraded;
  await page.getByText('node-3 is unreachable.').waitFor();
}

async function minutePasses(page) {
  for (let turn = 1; turn <= 31; turn += 1) {
    await page.clock.setFixedTime(NOW + turn * 2_000);
    await page.evaluate(() => document.dispatchEvent(new Event('visibilitychange')));
    await loaded(page);
  }
}

const PICTURES = [
  ['console', 'light', 600, 'queues?queue=mails', signedIn(busyQueue()), minutePasses],
  ['console-overview', 'dark', 520, '', fixtures.healthy, nodeDies],
  ['console-queues', 'dark', 600, 'queues', signedIn(busy()), minutePasses],
  ['console-dead-letters', 'light', 600, 'queues?queue=mails&tab=dead', signedIn(fixtures.healthy)],
  ['console-cache', 'light', 600, 'cache?namespace=sessions&key=user:1042', signedIn(fixtures.healthy)],
  ['console-cluster', 'light', 600, 'cluster', signedIn(fixtures.healthy)],
];

const browser = await launch();
for (const [name, colorScheme, height, path, fixture, happen] of PICTURES) {
  const server = await start(fixture);
  const { page } = await open(browser, 'about:blank', { colorScheme, viewport: { width: 1200, height } });
  await page.clock.setFixedTime(NOW);
  await page.goto(`${server.url}#/${path}`);
  await loaded(page);
  await happen?.(page, server);
  await page.screenshot({ path: new URL(`../../../docs/images/${name}.png`, import.meta.url).pathname, fullPage: true });
  await page.close();
  await server.stop();
}
await browser.close();
