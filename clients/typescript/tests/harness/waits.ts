// Waiting for conditions.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import type { Client } from '../../src/index.ts';

/** Several elections on a busy machine. */
export const LIMIT_MS = 45_000;
const POLL_MS = 20;

/** Asks until the answer is the expected one. */
export async function until(ask: () => unknown, expected: unknown): Promise<void> {
  const giveUp = performance.now() + LIMIT_MS;
  for (let found = await ask(); !isDeepStrictEqual(found, expected); found = await ask()) {
    if (performance.now() > giveUp) assert.deepEqual(found, expected);
    await sleep(POLL_MS);
  }
}

export async function holdersAndWaiters(client: Client, name: string): Promise<[number, number]> {
  const { holderCount, waiterCount } = await client.getLock(name);
  return [holderCount, waiterCount];
}

/** The reason of a signal, once it has aborted. */
export async function reasonOf(signal: AbortSignal): Promise<unknown> {
  if (!signal.aborted) await once(signal, 'abort', { signal: AbortSignal.timeout(LIMIT_MS) });
  return signal.reason;
}

/** Gives a function that waits until it was called so often. */
export function barrier(parties: number): () => Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  return () => {
    if (--parties === 0) resolve();
    return promise;
  };
}
