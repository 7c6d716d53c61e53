// What a session can hold: a lock, permits, the lead of an election, or the run of a job.
//
// Invariant: only its holder releases it. The garbage collector does not, because the code may still be inside it.

import type { Handle } from '../bridge/handle.ts';
import { Lease } from '../bridge/lease.ts';
import { warn } from '../log.ts';
import type { Abortable, Data } from '../options.ts';
import type { Caller } from './caller.ts';

/** How the bridge describes a hold. */
export interface Grant {
  name: string;
  token: bigint;
  session: string;
  shared: boolean;
}

export interface WaitOptions extends Abortable {
  /** How long to wait, in milliseconds. 0 tries once. The default has no limit. */
  timeout?: number;
}

export abstract class Hold implements AsyncDisposable {
  protected readonly handle: Handle;
  protected grant: Grant;
  readonly #lease: Lease;
  readonly #caller: Caller | undefined;

  constructor(handle: Handle, grant: Grant, caller?: Caller) {
    this.handle = handle.whenCollected(warnIfHeld(grant.name));
    this.grant = grant;
    this.#lease = new Lease(handle, 'hold');
    this.#caller = caller;
  }

  get name(): string {
    return this.grant.name;
  }

  /** The fencing token. Send it with each write. */
  get token(): bigint {
    return this.grant.token;
  }

  get sessionId(): string {
    return this.grant.session;
  }

  /** False as soon as somebody else may have it. It checks the clock, so it is right after a pause too. */
  get isHeld(): boolean {
    return this.#lease.isValid();
  }

  /** Aborts when it is lost or released. Reading this property checks the clock too. */
  get signal(): AbortSignal {
    return this.#lease.signal();
  }

  /** Rejects if it was lost before. A second call does nothing. */
  release(): Promise<void> {
    return this.end('hold.release');
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  protected async end(operation: string): Promise<void> {
    if (!this.#lease.end()) return;
    try {
      await this.handle.call(operation);
    } finally {
      this.#caller?.end();
    }
  }
}

function warnIfHeld(name: string): (handle: Handle) => void {
  return (handle) => {
    if (!handle.callNow<boolean>('hold.isHeld')) return handle.free();
    warn(
      `the lock "${name}" was dropped without a release, and stays held until its session ends: use \`await using\``,
    );
  };
}

/** Permits of a semaphore. Locks and the lead can do the same, and more. */
export class Permits extends Hold {
  /** Confirms with the cluster that it is held. The client renews it by itself, so this is only a check. */
  async renew(options?: Abortable): Promise<void> {
    this.grant = await this.handle.call('hold.renew', {}, options);
  }
}

export class Lock extends Permits {
  get isShared(): boolean {
    return this.grant.shared;
  }

  /** Makes a shared lock exclusive, under a new token. After an abort, `renew` finds out which it is. */
  async upgrade(options?: WaitOptions): Promise<void> {
    this.grant = await this.handle.call('hold.upgrade', {}, options);
  }

  /** Makes an exclusive lock shared. */
  async downgrade(options?: Abortable): Promise<void> {
    this.grant = await this.handle.call('hold.downgrade', {}, options);
  }
}

/** The lead of an election. Releasing it resigns. */
export class Leadership extends Permits {
  /** Publishes another value to the observers. */
  async proclaim(value: Data, options?: Abortable): Promise<void> {
    this.grant = await this.handle.call('hold.proclaim', { value }, options);
  }
}
