// The client in the life of a process: pauses, exits, worker threads and the garbage collector.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempDisposable } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { suite, test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { LockTimeoutError } from '../src/index.ts';
import { sharedNode } from './harness/cluster.ts';
import { Program } from './harness/program.ts';
import { holdersAndWaiters, LIMIT_MS, until } from './harness/waits.ts';

const TTL_MS = 3_000;
const { client, clientAddress } = await sharedNode();

suite('a process', { concurrency: 3 }, () => {
  test('keeps its lock while its event loop is blocked', async () => {
    using holder = Program.of('blocked', clientAddress, 'blocked', String(TTL_MS));
    assert.equal(await holder.line(), 'false');
    await assert.rejects(client.lock('blocked', { timeout: 2.5 * TTL_MS }), LockTimeoutError);
    holder.tell('');
    assert.deepEqual(await holder.ending(), { status: 0, lines: ['undefined true true'], stderr: '' });
  });

  test('knows of the loss before it goes on, after it was frozen', async () => {
    using holder = Program.of('blocked', clientAddress, 'frozen', String(TTL_MS));
    assert.equal(await holder.line(), 'false');
    holder.child.kill('SIGSTOP');
    await client.withLock('frozen', { timeout: LIMIT_MS }, () => holder.tell(''));
    holder.child.kill('SIGCONT');
    assert.equal(await holder.line(), 'SessionLostError false false');
  });

  for (const ending of ['close', 'exit', 'nothing']) {
    test(`stores its messages, releases its locks and ends after ${ending}`, async () => {
      await client.queue(ending).declare();
      using program = Program.of('ending', clientAddress, ending, ending);
      assert.deepEqual(await program.ending(), { status: 0, lines: ending === 'close' ? ['true'] : [], stderr: '' });
      assert.equal((await client.queue(ending).depth()).ready, 100);
      assert.deepEqual(await holdersAndWaiters(client, ending), [0, 0]);
    });
  }

  test('does not hide the failure of a message that nobody awaits', async () => {
    using idle = Program.of('ending', clientAddress, 'missing-1', 'nothing');
    using exiting = Program.of('ending', clientAddress, 'missing-2', 'exit after a mistake');
    const { status, stderr } = await idle.ending();
    assert.equal(status, 1);
    assert.match(stderr, /RefusedError.*QUEUE_NOT_FOUND/s);
    assert.match((await exiting.ending()).stderr, /101 messages were not confirmed at exit/);
  });

  test('outlives its terminated worker threads, whose locks are released', async () => {
    for (let round = 0; round < 3; round++) {
      const thread = new Worker(new URL('programs/thread.ts', import.meta.url), {
        workerData: [clientAddress, 'thread'],
      });
      const [token] = (await once(thread, 'message')) as [bigint];
      assert.ok(await client.validate('thread', token));
      await thread.terminate();
      await until(() => holdersAndWaiters(client, 'thread'), [0, 0]);
    }
  });

  test('keeps a lock that it has dropped, and gives back a message', async () => {
    await client.queue('careless').declare();
    await client.queue('careless').producer().publish('one');
    using program = Program.of('careless', clientAddress, 'careless');
    const warnings = [
      'a message was dropped unsettled, and is given back',
      'the lock "careless" was dropped without a release, and stays held until its session ends: use `await using`',
    ];
    assert.deepEqual(JSON.parse(await program.line()), [warnings, 1, 0]);
  });

  test('finishes its message at SIGTERM, and leaves the others', async () => {
    const queue = client.queue('terminated');
    await queue.declare({ partitions: 1 });
    await using producer = queue.producer();
    await Promise.all([producer.publish('one'), producer.publish('two')]);
    using worker = Program.of('worker', clientAddress, queue.name);
    assert.equal(await worker.line(), 'one');
    worker.child.kill('SIGTERM');
    assert.deepEqual(await worker.ending(), { status: 0, lines: ['stopped'], stderr: '' });
    const { ready, inFlight } = await queue.depth();
    assert.deepEqual({ ready, inFlight }, { ready: 1, inFlight: 0 });
  });

  test('never has two of 300 requests to Express inside one lock', async () => {
    await using directory = await mkdtempDisposable(join(tmpdir(), 'lockstep-express-'));
    using one = Program.of('server', clientAddress, directory.path);
    using other = Program.of('server', clientAddress, directory.path);
    const ports = [await one.line(), await other.line()];
    const requests = Array.from({ length: 300 }, async (_, number) => {
      const response = await fetch(`http://127.0.0.1:${ports[number % 2]}/orders/${number % 3}`, { method: 'POST' });
      const body = await response.text();
      assert.equal(response.status, 200, body);
      return body;
    });
    assert.equal(new Set(await Promise.all(requests)).size, 300, 'each has a token of its own');
  });
});
