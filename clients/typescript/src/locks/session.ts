// A session of the program's own, for a TTL, labels or a priority that it chooses.

import type { Handle } from '../bridge/handle.ts';
import { Lease } from '../bridge/lease.ts';
import { warn } from '../log.ts';
import type { Abortable, Data } from '../options.ts';
import { currentTraceparent } from '../trace.ts';
import { type Grant, Leadership, type WaitOptions } from './hold.ts';
import { LockSource, type RequestOptions } from './source.ts';

export interface SessionOptions extends Abortable {
  /** How long its locks outlast a client that has died, in milliseconds. The default is 10,000. */
  ttl?: number;
  labels?: Record<string, string>;
  /** In a deadlock, the session with the lowest priority is the victim. */
  priority?: number;
}

export interface CampaignOptions extends Abortable {
  /** What observers see while this candidate leads, such as its address. */
  value?: Data;
}

export class Session extends LockSource implements AsyncDisposable {
  readonly id: string;
  readonly #lease: Lease;

  constructor(handle: Handle, id: string) {
    super(handle.whenCollected(warnIfAlive(id)));
    this.id = id;
    this.#lease = new Lease(handle, 'session');
  }

  /** False as soon as somebody else may have its locks. */
  get isAlive(): boolean {
    return this.#lease.isValid();
  }

  /** Aborts when the session is lost or closed. */
  get signal(): AbortSignal {
    return this.#lease.signal();
  }

  /** Waits to lead an election. */
  async campaign(name: string, options?: CampaignOptions & RequestOptions): Promise<Leadership> {
    const args = { name, traceparent: currentTraceparent() };
    return new Leadership(...(await this.handle.make<Grant>('source.campaign', args, options)));
  }

  /** Waits until so many parties have arrived, and gives the number of their generation. */
  barrier(name: string, parties: number, options?: WaitOptions): Promise<number> {
    return this.handle.call('session.barrier', { name, parties, traceparent: currentTraceparent() }, options);
  }

  /** Releases all that it holds. Rejects if the session was lost before. A second call does nothing. */
  async close(): Promise<void> {
    if (!this.#lease.end()) return;
    const closed = this.handle.close('session.close');
    this.handle.connection.checkLeases();
    await closed;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

function warnIfAlive(id: string): (handle: Handle) => void {
  return (handle) => {
    if (!handle.callNow<boolean>('session.isAlive')) return handle.free();
    warn(
      `the session ${id} was dropped without being closed, and stays open as long as its client: use \`await using\``,
    );
  };
}
