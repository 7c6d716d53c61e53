// Uses a library for Node.js as its manual does: scenarios.mjs NAME, with REDIS_URL set.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';

import Redis from 'ioredis';

const url = process.env.REDIS_URL;
const { hostname, port, password, protocol } = new URL(url);
const connection = { host: hostname, port: Number(port), password, tls: protocol === 'rediss:' ? {} : undefined };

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
    const { Queue, Worker } = await import('bullmq');
    await new Queue('jobs', { connection }).add('double', { number: 2 });
    const [, result] = await once(new Worker('jobs', async (job) => 2 * job.data.number, { connection }), 'completed');
    assert.equal(result, 4);
  },
};

await scenarios[process.argv[2]]();
process.exit(0);
