// Makes calls with one library, for the row `node` of bench-table. It takes the orders that ../../README.md describes.
//
// Usage: calls.mjs LIBRARY ADDRESS[,ADDRESS] KEYS
//
// adapters/LIBRARY.mjs exports `connect(addresses)`, which returns a Library with the calls that it has.

/**
 * @typedef {object} Library
 * @property {(key: string) => Promise<Uint8Array | null | undefined>} [get]
 * @property {(key: string, value: Buffer) => Promise<unknown>} [put]
 * @property {(body: Buffer) => Promise<unknown>} [publish] Resolves once the message is stored.
 * @property {(prefetch: number, handle: () => void) => Promise<void> | void} [consume] Starts a consumer, which holds up
 *     to `prefetch` messages, and acknowledges each after `handle`.
 * @property {() => Promise<unknown>} close
 */

import assert from 'node:assert/strict';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

const VALUE = Buffer.alloc(100, 'v');
const MOST_CALLERS = 64;
// A prime, so that steps of this size visit all keys out of order.
const STRIDE = 7919;
const PREFETCH = 256;
// Publishers wait while so many messages are not handled, so that they cannot outrun the consumer.
const MOST_BACKLOG = 1000;

assert.equal(process.argv.length, 5, 'usage: calls.mjs LIBRARY ADDRESS[,ADDRESS] KEYS');
const [name, addresses, count] = process.argv.slice(2);
const { connect } = await import(`./adapters/${name}.mjs`);
/** @type {Library} */
const library = await connect(addresses.split(','));
const keys = Array.from({ length: Number(count) }, (_, number) => `key/${number}`);
const key = (caller, turn) => keys[((turn * MOST_CALLERS + caller) * STRIDE) % keys.length];
const inParallel = (callers, work) => Promise.all(Array.from({ length: callers }, (_, caller) => work(caller)));

let [done, backlog, isFilled, isConsuming] = [0, 0, false, false];
const waiting = [];

async function untilBacklogBelow(limit) {
  while (backlog >= limit) await new Promise((resolve) => waiting.push(resolve));
}

function handle() {
  done++;
  assert.ok(--backlog >= 0, 'a message was delivered twice');
  waiting.shift()?.();
}

async function fill() {
  if (isFilled) return;
  isFilled = true;
  await inParallel(MOST_CALLERS, async (caller) => {
    for (let at = caller; at < keys.length; at += MOST_CALLERS) await library.put(keys[at], VALUE);
  });
}

// Each prepares a load, and returns one step of a caller.
const loads = {
  async get() {
    await fill();
    return async (caller, turn) => {
      assert.equal((await library.get(key(caller, turn)))?.length, VALUE.length, 'a key has lost its value');
      done++;
    };
  },

  async put() {
    await fill();
    return async (caller, turn) => {
      await library.put(key(caller, turn), VALUE);
      done++;
    };
  },

  async queue() {
    if (!isConsuming) await library.consume(PREFETCH, handle);
    isConsuming = true;
    return async () => {
      await untilBacklogBelow(MOST_BACKLOG);
      backlog++;
      await library.publish(VALUE);
    };
  },
};

async function measure(step, callers, warmup, seconds) {
  let isRunning = true;
  const working = inParallel(callers, async (caller) => {
    for (let turn = 0; isRunning; turn++) await step(caller, turn);
  });
  await sleep(1000 * warmup);
  const [before, began] = [done, performance.now()];
  console.log('begin');
  await sleep(1000 * seconds);
  console.log(`end ${done - before} ${(performance.now() - began) / 1000}`);
  isRunning = false;
  await working;
  await untilBacklogBelow(1);
}

console.log('ready');
for await (const order of createInterface({ input: process.stdin })) {
  const [call, ...numbers] = order.split(' ');
  assert.ok(Object.hasOwn(loads, call), `there is no call ${call}: use one of ${Object.keys(loads)}`);
  await measure(await loads[call](), ...numbers.map(Number));
  console.log('ready');
}
await library.close();
