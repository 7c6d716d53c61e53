// Adds jobs with Bull or BullMQ, and then finishes them, for the row `jobs` of bench-table.
//
// Usage: jobs.mjs WARMUP_SECONDS SECONDS bull|bullmq HOST:PORT[,HOST:PORT...]

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';

const [warmup, seconds, library, addresses] = process.argv.slice(2);
// Three instances of an application, each with its own connections, and 32 jobs at a time in all.
const CONCURRENCY = [11, 11, 10];
const DATA = { value: 'v'.repeat(100) };
const OPTIONS = { removeOnComplete: true };
// With fewer jobs left, workers begin to wait for jobs, and the load is no longer steady.
const LEAST_BACKLOG = 64;

const servers = addresses.split(',').map((address) => address.split(':'));
const connections = CONCURRENCY.map((_, at) => {
  const [host, port] = servers[at % servers.length];
  return { host, port: Number(port) };
});

function fail(error) {
  console.error(error);
  process.exit(1);
}

const libraries = {
  async bull() {
    const { default: Queue } = await import('bull');
    const open = (redis) => new Queue('bull', { redis }).on('error', fail);
    return {
      producer(connection) {
        const queue = open(connection);
        return () => queue.add(DATA, OPTIONS);
      },
      worker(connection, concurrency) {
        const queue = open(connection);
        queue.process(concurrency, async () => {}).catch(fail);
        return queue;
      },
    };
  },

  async bullmq() {
    const { Queue, Worker } = await import('bullmq');
    return {
      producer(connection) {
        const queue = new Queue('bullmq', { connection }).on('error', fail);
        return () => queue.add('job', DATA, OPTIONS);
      },
      worker: (connection, concurrency) =>
        new Worker('bullmq', async () => {}, { connection, concurrency }).on('error', fail),
    };
  },
};

// Reports how far `count` grows within the window, which `early` may close.
async function measure(count, early) {
  await sleep(1000 * warmup);
  const [before, began] = [count(), performance.now()];
  console.log('begin');
  await Promise.race([sleep(1000 * seconds), early]);
  console.log(`end ${count() - before} ${(performance.now() - began) / 1000}`);
}

const { producer, worker } = await libraries[library]();
let [added, finished, isAdding] = [0, 0, true];

const adders = connections.map(producer).flatMap((add, at) => Array(CONCURRENCY[at]).fill(add));
// The warm-up begins once all are connected.
await Promise.all(adders.map((add) => add().then(() => added++)));
const adding = Promise.all(
  adders.map(async (add) => {
    for (; isAdding; added++) await add();
  }),
).catch(fail);
await measure(() => added, adding);
isAdding = false;
await adding;

const drained = new Promise((resolve) => {
  connections.forEach((connection, at) =>
    worker(connection, CONCURRENCY[at])
      .on('failed', (_, error) => fail(error))
      .on('completed', () => added - ++finished < LEAST_BACKLOG && resolve()),
  );
});
await measure(() => finished, drained);
assert.ok(finished <= added, 'a job was finished twice');
process.exit(0);
