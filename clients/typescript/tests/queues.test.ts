// What the TypeScript client adds to queues: workers, iterators and the disposal of deliveries.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, type Delivery, LeaseLostError, type Queue, type QueueSettings } from '../src/index.ts';
import { sharedNode } from './harness/cluster.ts';
import { reasonOf, until } from './harness/waits.ts';

const node = await sharedNode();
const { client } = node;

async function filled(name: string, messages: string[], settings?: QueueSettings): Promise<Queue> {
  const queue = client.queue(name);
  await queue.declare({ partitions: 1, ...settings });
  await using producer = queue.producer();
  await Promise.all(messages.map((message) => producer.publish(message)));
  return queue;
}

async function counts(queue: Queue): Promise<Record<string, number>> {
  const { ready, delayed, inFlight, dead } = await queue.depth();
  return Object.fromEntries(Object.entries({ ready, delayed, inFlight, dead }).filter(([, count]) => count > 0));
}

test('a message arrives as it was when it was published', async () => {
  const queue = await filled('whole', []);
  const bytes = Uint8Array.of(9, 0, 255, 9);
  const headers = { région: 'süd', 7: '', ['__proto__']: 'kept' };
  const options = { id: 'first', priority: 3, headers, contentType: 'image/png' };
  const published = queue.producer().publish(bytes.subarray(1, 3), { ...options, key: 'k' });
  bytes.fill(1);
  await using consumer = queue.consumer();
  const delivery = await consumer.receive();
  const { duplicate, ...place } = await published;
  const content = { data: Buffer.of(0, 255), key: 'k', attempts: 0, origin: null };
  assert.deepEqual({ ...delivery, age: 0, duplicate }, { ...options, ...place, ...content, age: 0, duplicate: false });
});

test('messages of one partition occupy all handlers of a worker', async () => {
  const queue = await filled('crowded', Array.from('12345678'), { partitions: 4 });
  const [stop, gate] = [new AbortController(), Promise.withResolvers<void>()];
  let begun = 0;
  const working = queue.work(() => gate.promise.finally(void begun++), { concurrency: 8, signal: stop.signal });
  try {
    await until(() => begun, 8);
  } finally {
    stop.abort();
    gate.resolve();
    await working;
  }
});

test('a worker begins no handler after its stop', async () => {
  const queue = await filled('stopped', ['1']);
  const [stop, gate] = [new AbortController(), Promise.withResolvers<void>()];
  let begun = 0;
  const working = queue.work(() => gate.promise.finally(void begun++), { concurrency: 1, signal: stop.signal });
  await until(() => begun, 1);
  // The message comes again, and waits for the handler that has lost it.
  await node.expireLeases('stopped');
  await until(() => counts(queue), { inFlight: 1 });
  stop.abort();
  gate.resolve();
  await working;
  assert.deepEqual([begun, await counts(queue)], [1, { ready: 1 }]);
});

test('a worker bounds its handlers, and finishes them when it stops', async () => {
  const queue = await filled('bounded', ['1', '2', '3', '4', '5']);
  const [stop, gate] = [new AbortController(), Promise.withResolvers<void>()];
  const begun: string[] = [];
  const handler = ({ data }: Delivery): Promise<void> => gate.promise.finally(void begun.push(data.toString()));
  const working = queue.work(handler, { concurrency: 3, signal: stop.signal });
  await until(() => begun.length, 3);
  stop.abort();
  assert.deepEqual(await Promise.race([working, counts(queue)]), { ready: 2, inFlight: 3 });
  gate.resolve();
  await working;
  assert.deepEqual([begun, await counts(queue)], [['1', '2', '3'], { ready: 2 }]);
});

test("a worker retries after an error, respects a handler's verdict, and ends with its client", async (context) => {
  const warn = context.mock.method(process, 'emitWarning', () => undefined);
  const letters = await filled('letters', []);
  const queue = await filled('failing', ['throws', 'rejects', 'works'], {
    maxDeliveries: 2,
    deadLetterQueue: 'letters',
  });
  const own = await connect(node.clientAddress);
  const working = own.queue(queue.name).work(async (delivery) => {
    if (delivery.data.toString() === 'throws') throw new RangeError(`try ${delivery.attempts}`);
    if (delivery.data.toString() === 'rejects') await delivery.reject({ error: 'hopeless' });
  });
  const errors: unknown[] = [];
  for await (const letter of letters.consumer()) {
    await letter.ack();
    if (errors.push(letter.origin?.error) === 2) break;
  }
  await own.close();
  await working;
  assert.deepEqual(errors, ['hopeless', 'RangeError: try 1']);
  assert.match(warn.mock.calls.map((call) => call.arguments[0]).join('\n'), /^.* failed in try 1\n.* failed in try 2$/);
  await until(() => counts(queue), {});
  await assert.rejects(
    client.queue('missing').work(() => undefined),
    { name: 'RefusedError', reason: 'QUEUE_NOT_FOUND' },
  );
});

test('a handler is told of its attempt timeout, and no message fails while it waits for a handler', async (context) => {
  context.mock.method(process, 'emitWarning', () => undefined);
  const queue = await filled('hanging', ['hangs', 'waits'], { attemptTimeout: 2_000, maxDeliveries: 1 });
  const next = await filled('after-hanging', []);
  const [stop, gate, told] = [new AbortController(), Promise.withResolvers<void>(), Promise.withResolvers<unknown>()];
  const handler = async (delivery: Delivery): Promise<void> => {
    delivery.setFollowUp(next.name, `after ${delivery.data.toString()}`, { key: 'k' });
    if (delivery.data.toString() !== 'hangs') return;
    told.resolve(await reasonOf(delivery.signal));
    await gate.promise;
  };
  const working = queue.work(handler, { concurrency: 1, signal: stop.signal });
  try {
    assert.ok((await told.promise) instanceof LeaseLostError);
    // The second message is fetched ahead, and given back when its own time is over.
    await until(async () => (await queue.depth()).oldest > 4_000, true);
    await until(() => counts(queue), { ready: 1, dead: 1 });
    gate.resolve();
    await using consumer = next.consumer();
    const { data, key } = await consumer.receive();
    assert.deepEqual([data.toString(), key], ['after waits', 'k']);
  } finally {
    stop.abort();
    gate.resolve();
    await working;
  }
});

test('a schedule publishes its message to a topic, and tells how far it has come', async () => {
  const queue = await filled('ticks', []);
  const [topic, schedule] = [client.topic('clock'), client.schedule('tick')];
  await topic.create();
  await topic.subscribe(queue.name);
  const spec = { cron: '* * * * * *', topic: topic.name, message: { data: 'tick', headers: { mine: 'yes' } } };
  await assert.rejects(schedule.put({ ...spec, timeZone: 'Nowhere' }), { name: 'InvalidArgumentError' });
  await schedule.put(spec);
  await using consumer = queue.consumer({ concurrency: 1 });
  const { 'lockstep-scheduled-ms': time, ...headers } = (await consumer.receive()).headers;
  assert.deepEqual(headers, { mine: 'yes', 'lockstep-schedule': 'tick' });
  await until(async () => (await schedule.get()).last !== null, true);
  const { next, last, ...rest } = await schedule.get();
  await schedule.delete();
  assert.ok(last && next && last.getTime() >= Number(time) && next > last);
  const place = { cron: spec.cron, timeZone: 'UTC', queue: null, topic: 'clock' };
  assert.deepEqual(rest, { ...place, paused: false, skipped: 0, error: null });
});

test('a delivery that leaves its block unsettled is tried again', async () => {
  const queue = await filled('unsettled', ['one']);
  const attempts: number[] = [];
  for await (await using delivery of queue.consumer()) {
    if (attempts.push(delivery.attempts) === 1) continue;
    const { signal } = delivery;
    await assert.rejects(delivery.nack({ delay: -1 }), { name: 'InvalidArgumentError' });
    assert.deepEqual([delivery.isSettled, signal.aborted], [false, false]);
    await delivery.ack();
    assert.deepEqual([delivery.isSettled, signal.aborted], [true, true]);
    break;
  }
  assert.deepEqual([attempts, await counts(queue)], [[0, 1], {}]);
  await until(async () => (await queue.depth()).consumers, 0);
});

test('a lost lease aborts the signal of its delivery', async () => {
  const queue = await filled('expired', ['one'], { visibility: 3_000 });
  await using consumer = queue.consumer({ concurrency: 1 });
  const delivery = await consumer.receive();
  await queue.update({ paused: true });
  assert.equal(await node.expireLeases(queue.name), 1);
  assert.ok((await reasonOf(delivery.signal)) instanceof LeaseLostError);
  await assert.rejects(delivery.ack(), LeaseLostError);
});

test('a receive that is aborted or times out takes no message', async () => {
  const queue = await filled('empty', []);
  await using consumer = queue.consumer({ concurrency: 1 });
  assert.equal(await consumer.receive({ timeout: 10 }), null);
  await assert.rejects(consumer.receive({ signal: AbortSignal.timeout(10) }), { name: 'TimeoutError' });
  await queue.producer().publish('one');
  assert.equal((await consumer.receive()).attempts, 0);
});
