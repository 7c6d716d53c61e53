// Tells whether a session, a hold or a delivery is still valid, as a flag and as a signal.
//
// Invariant: every look asks the bridge, which checks the clock. So neither waits for the event loop after a pause.

import { ClosedError, LeaseLostError, SessionLostError } from '../errors.ts';
import type { Handle } from './handle.ts';

const KINDS = {
  session: { isValid: 'session.isAlive', lost: 'session.lost', ended: 'the session was closed' },
  hold: { isValid: 'hold.isHeld', lost: 'hold.lost', ended: 'the lock was released' },
  delivery: { isValid: 'delivery.isLeased', lost: 'delivery.lost', ended: 'the message was settled or given back' },
};

export class Lease {
  readonly #handle: Handle;
  readonly #kind: keyof typeof KINDS;
  /** Made when the signal is first read, because most programs never do. */
  #controller: AbortController | undefined;
  #hasEnded = false;

  constructor(handle: Handle, kind: keyof typeof KINDS) {
    this.#handle = handle;
    this.#kind = kind;
  }

  isValid(): boolean {
    if (this.#hasEnded) return false;
    const isValid = this.#handle.callNow<boolean>(KINDS[this.#kind].isValid);
    if (!isValid && this.#controller?.signal.aborted === false) this.#controller.abort(this.#loss());
    return isValid;
  }

  signal(): AbortSignal {
    const controller = (this.#controller ??= this.#watch());
    if (!controller.signal.aborted && !this.isValid()) controller.abort(this.#ending());
    return controller.signal;
  }

  /** Fires the signal before its holder gives the lease up. False if it has done so before. */
  end(): boolean {
    if (this.#hasEnded) return false;
    if (this.#controller && this.isValid()) {
      this.#hasEnded = true;
      this.#controller.abort(this.#ending());
    }
    this.#hasEnded = true;
    this.#handle.forget();
    return true;
  }

  #watch(): AbortController {
    const controller = new AbortController();
    const { leaseChecks } = this.#handle.connection;
    const check = (): void => void this.isValid();
    const abort = (loss: unknown): void => {
      leaseChecks.delete(check);
      if (!controller.signal.aborted) controller.abort(loss ?? this.#ending());
    };
    leaseChecks.add(check);
    this.#handle.call(KINDS[this.#kind].lost).then(abort, abort);
    return controller;
  }

  #ending(): ClosedError {
    return new ClosedError(KINDS[this.#kind].ended);
  }

  /** Why it is no longer valid. */
  #loss(): unknown {
    try {
      this.#handle.callNow(KINDS[this.#kind].lost);
    } catch (loss) {
      return loss;
    }
    // The time is up, but the client's thread has not yet woken to say so.
    return this.#kind === 'delivery'
      ? new LeaseLostError('the lease of the message has run out', 'LEASE_LOST')
      : new SessionLostError('the session has run out, and its locks with it', 'SESSION_LOST');
  }
}
