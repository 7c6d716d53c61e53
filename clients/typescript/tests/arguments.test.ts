// What a program without types can get wrong.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect } from '../src/index.ts';
import { sharedNode } from './harness/cluster.ts';

const { client, clientAddress } = await sharedNode();
const [cache, queue] = [client.cache('bad'), client.queue('bad')];
await Promise.all([cache.declare(), queue.declare()]);

const wrong = (value: unknown): never => value as never;
const cycle: Record<string, unknown> = {};
cycle.self = cycle;

test('a wrong argument is refused by name, and nothing is done', async () => {
  await using producer = queue.producer();
  const cases: [() => Promise<unknown>, RegExp][] = [
    [() => client.lock(wrong(7)), /^name must be text/],
    [() => client.lock('a', wrong(5_000)), /^options must be an object/],
    [() => client.lock('a', wrong(AbortSignal.abort())), /^options must be an object/],
    [() => client.lock('a', wrong({ timeOut: 1 })), /no option "timeOut"/],
    [() => client.lock('a', { timeout: NaN }), /^timeout must be a duration/],
    [() => client.lock('a', { signal: wrong(new AbortController()) }), /^signal must be an AbortSignal/],
    [() => client.withLock('a', wrong({})), /^the callback must be a function/],
    [() => client.lockAll(wrong('a')), /^names must be a list/],
    [() => client.lockAll(new Array<string>(2 ** 32 - 1)), /^names has too many items/],
    [() => client.validate('a', 2n ** 64n), /^token must fit into 64 bits/],
    [() => cache.put('k', wrong({ a: 1 })), /^value must be text or bytes/],
    [() => cache.put('k', 'v', { ttl: wrong(new Date()) }), /^ttl must be/],
    [() => cache.put('k', 'v', { ifVersion: wrong(undefined) }), /^ifVersion is missing/],
    [() => cache.delete('k', { ifValue: wrong(null) }), /^ifValue is missing/],
    [() => cache.put('k', 'v', { fence: wrong(undefined) }), /^fence is missing/],
    [() => cache.put('k', 'v', { fence: wrong(Promise.resolve()) }), /^name is missing/],
    [() => client.schedule('s').put(wrong({ cron: '* * * * *', message: { data: '' } })), /^give either queue/],
    [() => cache.get('u\ud83d'), /^key has half of a surrogate pair/],
    [() => cache.putMany(wrong({ k: 'v' })), /^give pairs/],
    [() => producer.publish(wrong(Symbol())), /^data cannot be a symbol/],
    [() => producer.publish('a', { headers: wrong(new Map([['a', 'b']])) }), /^headers must be/],
    [() => producer.publish('a', { headers: wrong(cycle) }), /contains itself/],
    [() => queue.work(() => undefined, { concurrency: 0 }), /^concurrency must be/],
    [() => connect(wrong([clientAddress])), /^options must be an object/],
    [() => connect({ endpoints: [] }), /endpoint/],
  ];
  for (const [call, message] of cases) await assert.rejects(call(), { name: 'InvalidArgumentError', message });
  const headers = {
    get a(): string {
      throw new RangeError();
    },
  };
  await assert.rejects(producer.publish('a', { headers }), RangeError);
  const done = [(await client.getLock('a')).holderCount, await cache.get('k'), (await queue.depth()).ready];
  assert.deepEqual(done, [0, null, 0]);
});
