// Runs the loader of a missing value, when the bridge says that it is this caller's turn.
//
// Invariant: a loader that asks for its own key does not wait for itself.

import { AsyncLocalStorage } from 'node:async_hooks';
import type { Handle } from '../bridge/handle.ts';
import type { Abortable, Data } from '../options.ts';

/** Gives the value, or null or undefined if there is none. */
export type Loader = () => Data | null | undefined | PromiseLike<Data | null | undefined>;

export interface LoadOptions extends Abortable {
  /** Of the loaded value, in milliseconds. The default is the namespace's. */
  ttl?: number;
}

export interface Load {
  namespace: string;
  key: Data;
  loader: Loader;
}

/** A loader that is running, and the one that has called it. */
interface Running extends Load {
  outer: Running | undefined;
  hasEnded: boolean;
}

const loads = new AsyncLocalStorage<Running>();

export async function getOrLoad(cache: Handle, load: Load, options?: LoadOptions): Promise<Buffer | null> {
  const outer = loads.getStore();
  if (isInside(outer, load)) {
    const value = (await load.loader()) ?? null;
    return value === null ? null : Buffer.from(value);
  }
  type Begun = { load: true } | { load: false; value: Buffer | null };
  const [turn, begun] = await cache.make<Begun>('cache.load', { key: load.key }, options);
  if (!begun.load) return begun.value;
  const running = { ...load, outer, hasEnded: false };
  try {
    const value = await loads.run(running, load.loader);
    return await turn.call('loader.finish', { value }, { signal: options?.signal });
  } finally {
    running.hasEnded = true;
    turn.free();
  }
}

function isInside(running: Running | undefined, load: Load): boolean {
  if (!running) return false;
  const isSame = running.namespace === load.namespace && Buffer.from(running.key).equals(Buffer.from(load.key));
  return (isSame && !running.hasEnded) || isInside(running.outer, load);
}
