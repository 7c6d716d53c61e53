// What the TypeScript client adds to locks: signals, callbacks, and the nesting of requests.

import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import { ClosedError, connect, DeadlockError, LockTimeoutError, SessionLostError } from '../src/index.ts';
import { sharedNode } from './harness/cluster.ts';
import { barrier, holdersAndWaiters, reasonOf, until } from './harness/waits.ts';

const node = await sharedNode();
const { client } = node;

async function ownerOf(name: string): Promise<string | undefined> {
  return (await client.getLock(name)).holders[0]?.owner;
}

test('a lost lock aborts its signal, and fails its block', async () => {
  const block = client.withLock('lost', async ({ signal }) => {
    assert.equal(await node.expireLock('lost'), 1);
    assert.ok((await reasonOf(signal)) instanceof SessionLostError);
  });
  await assert.rejects(block, { name: 'SessionLostError', reason: 'SESSION_LOST' });

  const session = await client.session();
  assert.equal(await node.expireSession(session.id), 1);
  assert.ok((await reasonOf(session.signal)) instanceof SessionLostError);
  await assert.rejects(session.close(), SessionLostError);
});

test('the signal has aborted when a release or a close returns its promise', async () => {
  const own = await connect(node.clientAddress);
  const session = await own.session();
  const locks = [await own.lock('ends/1'), await session.lock('ends/2'), await own.lock('ends/3')] as const;
  const signals = locks.map(({ signal }) => signal);
  const unwatched = await own.lock('ends/4');
  const states: boolean[][] = [];
  for (const end of [() => locks[0].release(), () => session.close(), () => own.close()]) {
    const ended = end();
    states.push(signals.map(({ aborted }) => aborted));
    await ended;
  }
  assert.deepEqual(states, [
    [true, false, false],
    [true, true, false],
    [true, true, true],
  ]);
  assert.deepEqual([unwatched.isHeld, unwatched.signal.aborted], [false, true]);
  await locks[0].release();
  await assert.rejects(unwatched.release(), ClosedError);
  await assert.rejects(own.lock('ends/5'), ClosedError);
});

test('waits that are aborted at any moment leave no lock and no listener', async () => {
  const lasting = new AbortController().signal;
  for (let turns = 0; turns < 60; turns++) {
    const controller = new AbortController();
    const request = client.withLock('aborted', { signal: controller.signal }, () => undefined);
    for (let turn = 0; turn < turns % 4; turn++) await client.getLock('aborted', { signal: lasting });
    controller.abort();
    await request.catch((error: unknown) => assert.equal(error, controller.signal.reason));
  }
  await until(() => holdersAndWaiters(client, 'aborted'), [0, 0]);
  assert.deepEqual(getEventListeners(lasting, 'abort'), []);
  await assert.rejects(client.lock('aborted', { signal: AbortSignal.abort(new RangeError()) }), RangeError);
});

test('an error is typed, and its stack leads to the caller', async () => {
  async function impatientCaller(): Promise<void> {
    await client.lock('taken', { timeout: 0 });
  }
  await using all = await client.lockAll(['taken', 'also']);
  assert.deepEqual(
    all.map(({ name }) => name),
    ['taken', 'also'],
  );
  await assert.rejects(impatientCaller, (error: LockTimeoutError) => {
    assert.deepEqual([error.constructor, error.reason], [LockTimeoutError, 'LOCK_UNAVAILABLE']);
    return error.stack?.includes('impatientCaller');
  });
});

test('withLock gives the result or the error of its callback, and releases', async () => {
  assert.equal(await client.withLock('result', ({ name }) => name), 'result');
  await assert.rejects(
    client.withLock('result', () => Promise.reject(new RangeError())),
    RangeError,
  );
  assert.deepEqual(await holdersAndWaiters(client, 'result'), [0, 0]);
});

test('a deadlock is found through any depth, and after earlier nested locks', async () => {
  const bothHold = barrier(2);
  const nest = (outer: string, inner: string): Promise<void> =>
    client.withLock(outer, async () => {
      await client.withLock(`${outer}/earlier`, () => undefined);
      await client.withLock(`${outer}/between`, async () => {
        await bothHold();
        await (await client.lock(inner, { timeout: 20_000 })).release();
      });
    });
  const results = await Promise.allSettled([nest('deep/a', 'deep/b'), nest('deep/b', 'deep/a')]);
  const errors = results.flatMap((result) =>
    result.status === 'rejected' ? [(result.reason as Error).constructor] : [],
  );
  assert.deepEqual(errors, [DeadlockError]);
});

test('neither a second branch nor work that outlives its callback counts as nested', async () => {
  const { promise: hasEnded, resolve: end } = Promise.withResolvers<void>();
  const outerEnds = barrier(2);
  let late: Promise<string | undefined> | undefined;
  const [outer, first, second] = await client.withLock('tree/root', async () => {
    await client.withLock('tree/short', () => {
      late = hasEnded.then(() => client.withLock('tree/late', () => ownerOf('tree/late')));
    });
    end();
    await late;
    const firstHolds = barrier(2);
    return Promise.all([
      ownerOf('tree/root'),
      client.withLock('tree/first', () => firstHolds().then(() => ownerOf('tree/first').finally(outerEnds))),
      firstHolds().then(() => client.withLock('tree/second', () => ownerOf('tree/second').finally(outerEnds))),
    ]);
  });
  assert.deepEqual([first === outer, second === outer, (await late) === outer], [true, false, false]);
});

test('a watch loses no event to an aborted wait, and ends with its signal', async () => {
  const stop = new AbortController();
  const leaders = client.observe('election', { signal: stop.signal });
  assert.deepEqual(await leaders.next(), { done: false, value: null });
  await assert.rejects(leaders.next({ signal: AbortSignal.timeout(1) }), { name: 'TimeoutError' });
  await using lead = await client.campaign('election', { value: 'ann' });
  const seen: unknown[] = [];
  const follow = async (): Promise<void> => {
    for await (const leader of leaders) stop.abort(seen.push(leader) && new RangeError());
  };
  await assert.rejects(follow, RangeError);
  assert.deepEqual(seen, [{ session: lead.sessionId, token: lead.token, value: Buffer.from('ann') }]);
  assert.deepEqual(await leaders.next(), { done: true, value: undefined });
});

test('a job tries a failed period again, and completes it before it stops', async (context) => {
  const warn = context.mock.method(process, 'emitWarning', () => undefined);
  const job = client.job('job', { every: 366 * 86_400_000 });
  const stop = new AbortController();
  const starts: Date[] = [];
  const handler = ({ start }: { start: Date }): void => {
    if (starts.push(start) === 1) throw new Error('not yet');
    stop.abort();
  };
  await job.run(handler, { signal: stop.signal });
  assert.deepEqual(starts, [starts[0], starts[0]]);
  assert.equal(await job.due(), null);
  assert.deepEqual(
    warn.mock.calls.map((call) => call.arguments[0]),
    ['a run of the job "job" failed'],
  );
});
