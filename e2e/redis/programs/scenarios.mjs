// Uses a library for Node.js as its manual does: scenarios.mjs NAME, with REDIS_URL set.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';

import Redis from 'ioredis';

const url = process.env.REDIS_URL;
const { hostname, port, password, protocol } = new URL(url);
const connection = { host: hostname, port: Number(port), password, tls: protocol === 'rediss:' ? {} : undefined };

// The caller ends a scenario that takes too long.
async function until(holds) {
  while (!(await holds())) await sleep(50);
}

const scenarios = {
  async 'socket.io'() {
    const { Server } = await import('socket.io');
    const { io } = await import('socket.io-client');
    const { createAdapter } = await import('@socket.io/redis-adapter');
    const [servers, browsers] = [[], []];
    for (let count = 0; count < 3; count++) {
      const http = createServer().listen(0, '127.0.0.1');
      await once(http, 'listening');
      const subscriber = new Redis(url);
      servers.push(new Server(http, { adapter: createAdapter(new Redis(url), subscriber) }));
      await subscriber.ping();
      browsers.push(io(`http://127.0.0.1:${http.address().port}`));
      await once(browsers.at(-1), 'connect');
    }
    const heard = Promise.all(browsers.map((browser) => once(browser, 'news')));
    servers[0].emit('news', 'hello');
    assert.deepEqual(await heard, [['hello'], ['hello'], ['hello']]);
    // This waits for as many servers as PUBSUB NUMSUB counts.
    for (const server of servers) assert.equal((await server.fetchSockets()).length, 3);
  },

  async 'redis-semaphore'() {
    const { Semaphore } = await import('redis-semaphore');
    const options = { acquireAttemptsLimit: 1, lockTimeout: 600_000 };
    const [a, b, c] = [1, 2, 3].map(() => new Semaphore(new Redis(url), 'printers', 2, options));
    assert.deepEqual([await a.tryAcquire(), await b.tryAcquire(), await c.tryAcquire()], [true, true, false]);
    await a.release();
    assert.equal(await c.tryAcquire(), true);
  },

  async bottleneck() {
    const { default: Bottleneck } = await import('bottleneck');
    const options = { id: 'api', datastore: 'ioredis', clientOptions: connection, maxConcurrent: 1, reservoir: 100 };
    const limiters = [new Bottleneck(options), new Bottleneck(options)];
    for (const limiter of limiters) limiter.on('error', (error) => process.nextTick(assert.ifError, error));
    let running = 0;
    const call = async () => {
      assert.equal(++running, 1);
      await sleep(20);
      running--;
    };
    await Promise.all(Array.from({ length: 10 }, (_, number) => limiters[number % 2].schedule(call)));
    assert.equal(await limiters[0].currentReservoir(), 90);
  },

  async bull() {
    const { default: Queue } = await import('bull');
    const [producer, worker] = [1, 2].map(() => new Queue('jobs', { redis: connection }).on('error', assert.ifError));
    worker.process(2, async (job) => {
      if (job.attemptsMade + 1 < job.opts.attempts) throw new Error('not yet');
      await job.progress(50);
      return 2 * job.data.number;
    });
    const options = [{}, { delay: 500 }, { priority: 1 }, { attempts: 2, backoff: 100 }];
    const jobs = await producer.addBulk(options.map((opts, number) => ({ data: { number }, opts })));
    assert.deepEqual(await Promise.all(jobs.map((job) => job.finished())), [0, 2, 4, 6]);
    assert.equal(await producer.getCompletedCount(), 4);
    await worker.close();
    await producer.obliterate();
    assert.equal(await producer.getCompletedCount(), 0);
  },

  async bullmq() {
    const { Queue, QueueEvents, Worker } = await import('bullmq');
    const [queue, heard] = [new Queue('jobs', { connection }), []];
    const events = new QueueEvents('jobs', { connection, lastEventId: '0' });
    for (const name of ['waiting', 'active', 'progress', 'completed']) {
      events.on(name, ({ jobId }) => jobId === '1' && heard.push(name));
    }
    const double = async (job) => {
      if (job.attemptsMade + 1 < job.opts.attempts) throw new Error('not yet');
      await job.updateProgress(50);
      return 2 * job.data.number;
    };
    const options = [{}, { delay: 500 }, { priority: 1 }, { attempts: 2, backoff: 100 }];
    const jobs = await queue.addBulk(options.map((opts, number) => ({ name: 'double', data: { number }, opts })));
    for (let count = 0; count < 3; count++) new Worker('jobs', double, { connection }).on('error', assert.ifError);
    assert.deepEqual(await Promise.all(jobs.map((job) => job.waitUntilFinished(events))), [0, 2, 4, 6]);
    await until(() => heard.includes('completed'));
    assert.deepEqual(heard, ['waiting', 'active', 'progress', 'completed']);
    // The workers are on different nodes.
    await until(async () => (await queue.getWorkers()).length === 3);
  },

  async 'bullmq-flows'() {
    const { FlowProducer, QueueEvents, Worker } = await import('bullmq');
    const events = new QueueEvents('sums', { connection, lastEventId: '0' });
    const sum = async (job) => Object.values(await job.getChildrenValues()).reduce((all, part) => all + part);
    new Worker('sums', sum, { connection }).on('error', assert.ifError);
    new Worker('squares', async (job) => job.data.number ** 2, { connection }).on('error', assert.ifError);
    const square = (number) => ({ name: 'square', queueName: 'squares', data: { number } });
    const add = (...children) => ({ name: 'sum', queueName: 'sums', children });
    const { job } = await new FlowProducer({ connection }).add(add(square(1), add(square(2), square(3))));
    assert.equal(await job.waitUntilFinished(events), 14);
  },

  async 'bullmq-schedulers'() {
    const { Queue, Worker } = await import('bullmq');
    const [queue, runs] = [new Queue('ticks', { connection }), { interval: 0, cron: 0 }];
    new Worker('ticks', async (job) => runs[job.name]++, { connection }).on('error', assert.ifError);
    await queue.upsertJobScheduler('interval', { every: 300 });
    await queue.upsertJobScheduler('cron', { pattern: '* * * * * *' });
    await until(() => runs.interval >= 3 && runs.cron >= 2);
    assert.equal(await queue.removeJobScheduler('interval'), true);
    assert.deepEqual((await queue.getJobSchedulers()).map(({ key }) => key), ['cron']);
  },

  async 'node-redis-cache'() {
    const { BasicClientSideCache, createClient } = await import('redis');
    const [writer, caches] = [new Redis(url), [1, 2, 3].map(() => new BasicClientSideCache())];
    const readers = [];
    for (const clientSideCache of caches) readers.push(await createClient({ url, RESP: 3, clientSideCache }).connect());
    for (const value of ['first', 'second', null]) {
      const write = writer.multi();
      await (value ? write.set('string', value).hset('hash', 'field', value) : write.del('string', 'hash')).exec();
      for (const [at, reader] of readers.entries()) {
        const read = async () => [await reader.get('string'), await reader.hGet('hash', 'field')];
        await until(async () => (await read()).every((found) => found === value));
        const { hitCount } = caches[at].stats();
        await until(async () => (await read()) && caches[at].stats().hitCount > hitCount);
      }
    }
  },
};

await scenarios[process.argv[2]]();
process.exit(0);
