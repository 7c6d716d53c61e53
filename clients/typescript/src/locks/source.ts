// The requests that both a client and a session can make.

import type { Handle } from '../bridge/handle.ts';
import { checkCallback } from '../callback.ts';
import { warn } from '../log.ts';
import { currentTraceparent } from '../trace.ts';
import { Caller } from './caller.ts';
import { type Grant, Lock, Permits, type WaitOptions } from './hold.ts';
import { Job, type JobOptions } from './job.ts';

export interface RequestOptions extends WaitOptions {
  /** Requests with the same owner may take a lock again. An empty owner is never taken for part of a deadlock. */
  owner?: string;
  /** Takes the lock away from a holder that hangs, after so many milliseconds. */
  maxHold?: number;
}

export interface LockOptions extends RequestOptions {
  /** Lets other shared holders in at the same time. */
  shared?: boolean;
}

export interface SemaphoreOptions extends RequestOptions {
  /** How many permits to take. The default is 1. */
  permits?: number;
}

/** Locks that were granted together, in the order of their names. Release them one by one, or dispose of all. */
export type Locks = Lock[] & AsyncDisposable;

type Guarded<T> = (lock: Lock) => T;

export abstract class LockSource {
  protected readonly handle: Handle;

  constructor(handle: Handle) {
    this.handle = handle;
  }

  /** Waits for a lock. Keep it with `await using`, or call its `release`. */
  lock(name: string, options?: LockOptions): Promise<Lock> {
    return this.#lock(new Caller(), name, options);
  }

  /**
   * Holds a lock while `callback` runs, and gives its result. Rejects if the lock was lost meanwhile. Locks that the
   * callback takes count as nested in this one, so a deadlock among them ends with a DeadlockError.
   */
  withLock<T>(name: string, callback: Guarded<T>): Promise<Awaited<T>>;
  withLock<T>(name: string, options: LockOptions, callback: Guarded<T>): Promise<Awaited<T>>;
  async withLock<T>(name: string, second: LockOptions | Guarded<T>, third?: Guarded<T>): Promise<Awaited<T>> {
    const [options, callback] = third === undefined ? [undefined, second as Guarded<T>] : [second, third];
    checkCallback(callback);
    const caller = new Caller();
    const lock = await this.#lock(caller, name, options as LockOptions | undefined);
    let result: Awaited<T>;
    try {
      result = await caller.run(() => callback(lock));
    } catch (error) {
      await lock.release().catch((cause: unknown) => warn(`the lock "${name}" was not released in order`, cause));
      throw error;
    }
    await lock.release();
    return result;
  }

  /** Takes all of these locks, or none. */
  async lockAll(names: readonly string[], options?: LockOptions): Promise<Locks> {
    const args = { names, traceparent: currentTraceparent() };
    const [all] = await this.handle.make('source.lockAll', args, options);
    const locks = names.map(() => new Lock(...all.makeNow<Grant>('locks.take')));
    all.free();
    const releaseAll = async (): Promise<void> => {
      const results = await Promise.allSettled(locks.map((lock) => lock.release()));
      for (const result of results) if (result.status === 'rejected') throw result.reason;
    };
    return Object.assign([...locks], { [Symbol.asyncDispose]: releaseAll });
  }

  /** Waits for permits of a semaphore that has `size` of them. */
  async semaphore(name: string, size: number, options?: SemaphoreOptions): Promise<Permits> {
    const args = { name, size, traceparent: currentTraceparent() };
    return new Permits(...(await this.handle.make<Grant>('source.semaphore', args, options)));
  }

  job(name: string, options: JobOptions): Job {
    return new Job(this.handle, name, options);
  }

  async #lock(caller: Caller, name: string, options: LockOptions | undefined): Promise<Lock> {
    try {
      const args = { name, caller: caller.id, traceparent: currentTraceparent() };
      return new Lock(...(await this.handle.make<Grant>('source.lock', args, options)), caller);
    } catch (error) {
      caller.end();
      throw error;
    }
  }
}
