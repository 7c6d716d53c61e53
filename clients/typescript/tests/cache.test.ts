// The calls of the cache that the conformance suite leaves out.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Cache, connect } from '../src/index.ts';
import { sharedNode } from './harness/cluster.ts';
import { until } from './harness/waits.ts';

const { client, clientAddress } = await sharedNode();

async function declared(name: string): Promise<Cache> {
  const cache = client.cache(name);
  await cache.declare();
  return cache;
}

test('getOrLoad runs one loader for all callers of two clients', async () => {
  await using other = await connect(clientAddress);
  const caches = [await declared('loads'), other.cache('loads')];
  let loads = 0;
  const loader = (): Promise<string> => client.ping().then(() => `load ${++loads}`);
  const calls = caches.flatMap((cache) =>
    Array.from({ length: 20 }, () => cache.getOrLoad('k', loader, { ttl: 60_000 })),
  );
  assert.deepEqual(new Set((await Promise.all(calls)).map(String)), new Set(['load 1']));
});

test('a loader may fail, find nothing, or ask for its own key', async () => {
  const cache = await declared('loaders');
  await assert.rejects(
    cache.getOrLoad('k', () => Promise.reject(new RangeError())),
    RangeError,
  );
  await assert.rejects(
    cache.getOrLoad('k', () => ({}) as string),
    { name: 'InvalidArgumentError' },
  );
  assert.equal(await cache.getOrLoad('k', () => undefined), null);
  const inner = (): Promise<Buffer | null> => client.cache('loaders').getOrLoad(Buffer.from('k'), () => 'inner');
  assert.equal(String(await cache.getOrLoad('k', () => cache.getOrLoad('between', inner))), 'inner');
  assert.equal(String((await cache.get('k'))?.value), 'inner');
});

test('keys, values and numbers of any size arrive unchanged', async () => {
  const cache = await declared('sizes');
  const texts = ['é', '\u0100', 'a😀', 'k'.repeat(33), 'ü'.repeat(100)];
  const pairs = texts.map((text, at) => [text, text.repeat(at * 700)] as const);
  await cache.putMany(pairs);
  const rows = await Array.fromAsync(cache.scan(), ({ key, value }) => [String(key), String(value)] as const);
  assert.deepEqual(new Map(rows), new Map(pairs));
  const large = Buffer.alloc(300_000, 'abc');
  await cache.put('large', large, { ttl: 2 ** 33 });
  assert.deepEqual((await cache.get('large'))?.value, large);
  assert.equal(Math.round(((await cache.scan({ prefix: 'large' }).next()).value?.ttl ?? 0) / 2 ** 30), 8);
  assert.equal(await cache.increment('sum', { by: -(2 ** 53 - 1) }), 1n - 2n ** 53n);
});

test('a near cache answers by itself, and is never stale', async () => {
  const writer = await declared('near');
  await using reader = await connect(clientAddress);
  const near = reader.cache('near', { nearCacheBytes: 1 << 20 });
  for (const value of ['one', 'two', 'three']) {
    await writer.put('k', value);
    const { hits } = near.nearCacheStats();
    await until(async () => {
      const entry = await near.get('k');
      assert.equal(String(entry?.value), value);
      entry?.value.fill(0);
      return near.nearCacheStats().hits > hits + 1;
    }, true);
  }
});

test('a transaction gives each result, or the conditions that failed', async () => {
  const cache = await declared('transactions');
  const transaction = {
    conditions: [
      { key: '{a}/2', ifAbsent: true },
      { key: '{a}/1', ifAbsent: true },
    ],
    operations: [
      { operation: 'put', key: '{a}/1', value: 'one' },
      { operation: 'increment', key: '{a}/sum', by: 2n ** 60n + 1n },
      { operation: 'get', key: '{a}/2' },
    ],
  } as const;
  const first = await cache.transact(transaction);
  const version = (await cache.get('{a}/1'))?.version;
  assert.deepEqual(first, { committed: true, results: [{ written: true, version }, 2n ** 60n + 1n, null], failed: [] });
  assert.deepEqual(await cache.transact(transaction), { committed: false, results: [], failed: [1] });
});

test('a fenced transaction needs its lock', async () => {
  const cache = await declared('fenced');
  const lock = await client.lock('fenced');
  const transaction = { fence: lock, operations: [{ operation: 'increment', key: 'sum' }] } as const;
  await cache.transact(transaction);
  await lock.release();
  await assert.rejects(cache.transact(transaction), { name: 'RefusedError', reason: 'STALE_TOKEN' });
  assert.equal(String((await cache.get('sum'))?.value), '1');
});

test('a scan goes through all pages, and a watch reports what follows', async () => {
  const cache = await declared('scans');
  const keys = Array.from({ length: 2_100 }, (_, number) => `in/${number}`);
  await cache.putMany([...keys, 'out'].map((key) => [key, key]));
  using changes = await cache.watch({ prefix: 'in/' });
  const rows = await Array.fromAsync(cache.scan({ prefix: 'in/' }));
  assert.deepEqual(rows.map(({ value }) => String(value)).sort(), keys.sort());
  await cache.delete('out');
  await cache.delete('in/7');
  assert.deepEqual((await changes.next()).value, { kind: 'deleted', key: Buffer.from('in/7') });
  assert.deepEqual(
    (await cache.getMany(['in/7', 'in/8'])).map((entry) => entry?.value.toString()),
    [undefined, 'in/8'],
  );
});
