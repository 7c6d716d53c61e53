// Uses libraries for Node.js as their manuals do, and prints the name of each that works: libraries.mjs [NAME]

import assert from 'node:assert/strict';

import KeyvRedis from '@keyv/redis';
import { RedisStore as SessionStore } from 'connect-redis';
import Redis from 'ioredis';
import Keyv from 'keyv';
import { RedisStore as LimitStore } from 'rate-limit-redis';
import { RateLimiterRedis } from 'rate-limiter-flexible';
import { createClient } from 'redis';
import Redlock from 'redlock';

const url = process.env.REDIS_URL;
const ioredis = new Redis(url);
const nodeRedis = await createClient({ url }).connect();

const scenarios = {
  async 'keyv'() {
    const keyv = new Keyv(new KeyvRedis(url), { namespace: 'shop' });
    await keyv.setMany([
      { key: 'a', value: 1 },
      { key: 'b', value: { c: 2 }, ttl: 600_000 },
    ]);
    assert.deepEqual(await keyv.get(['a', 'b', 'none']), [1, { c: 2 }, undefined]);
    await keyv.clear();
    assert.equal(await keyv.has('a'), false);
    await keyv.disconnect();
  },

  async 'connect-redis'() {
    const sessions = new SessionStore({ client: nodeRedis });
    await sessions.set('one', { cookie: {}, user: 'ada' });
    await sessions.touch('one', { cookie: {} });
    assert.deepEqual(await sessions.all(), [{ cookie: {}, user: 'ada', id: 'one' }]);
    await sessions.clear();
    assert.equal(await sessions.length(), 0);
  },

  async 'rate-limiter-flexible'() {
    const limiter = new RateLimiterRedis({ storeClient: ioredis, points: 2, duration: 600 });
    assert.equal((await limiter.consume('ada', 2)).remainingPoints, 0);
    await assert.rejects(limiter.consume('ada'), (refusal) => refusal.consumedPoints === 3);
    assert.equal((await limiter.get('ada')).consumedPoints, 3);
  },

  async 'rate-limit-redis'() {
    const hits = new LimitStore({ sendCommand: (...words) => nodeRedis.sendCommand(words) });
    await hits.init({ windowMs: 600_000 });
    await hits.increment('ada');
    assert.equal((await hits.increment('ada')).totalHits, 2);
    await hits.decrement('ada');
    assert.equal((await hits.get('ada')).totalHits, 1);
  },

  async 'redlock'() {
    const redlock = new Redlock([ioredis], { retryCount: 0 });
    const lock = await (await redlock.acquire(['x', 'y'], 600_000)).extend(700_000);
    await assert.rejects(redlock.acquire(['y'], 600_000));
    await lock.unlock();
    await redlock.acquire(['y'], 600_000);
  },
};

for (const name of process.argv[2] ? [process.argv[2]] : Object.keys(scenarios)) {
  await scenarios[name]();
  console.log(name);
}
await Promise.all([ioredis.quit(), nodeRedis.close()]);
