// A message that a consumer has received. The client extends its lease until it is settled.
//
// Invariant: only `ack` removes a message. One that is disposed of unsettled has failed, and one that is
// garbage-collected is given back.

import type { Handle } from '../bridge/handle.ts';
import { Lease } from '../bridge/lease.ts';
import { InvalidArgumentError } from '../errors.ts';
import { warn } from '../log.ts';
import type { Abortable, Data } from '../options.ts';
import { currentTraceparent } from '../trace.ts';
import { inTrace, type MessageOptions } from './message.ts';

/** Why a dead letter is one. */
export interface Origin {
  queue: string;
  reason: string;
  attempts: number;
  error: string | null;
}

/** How the bridge describes a delivery. */
export type Received = Pick<
  Delivery,
  | 'data'
  | 'key'
  | 'id'
  | 'priority'
  | 'headers'
  | 'contentType'
  | 'partition'
  | 'sequence'
  | 'attempts'
  | 'age'
  | 'origin'
>;

export interface RejectOptions extends Abortable {
  /** Why it failed. A dead letter shows this. */
  error?: string;
}

export interface NackOptions extends RejectOptions {
  /** Milliseconds until the next try. The default is the queue's backoff, which also replaces 0 if the queue sets it. */
  delay?: number;
}

export class Delivery implements AsyncDisposable {
  readonly data: Buffer;
  readonly key: string;
  readonly id: string;
  readonly priority: number;
  readonly headers: Record<string, string>;
  readonly contentType: string;
  readonly partition: number;
  readonly sequence: number;
  /** How many earlier tries have failed. */
  readonly attempts: number;
  /** Milliseconds from its publication to this delivery. */
  readonly age: number;
  /** Null, except in a dead-letter queue. */
  readonly origin: Origin | null;
  readonly #handle: Handle;
  readonly #lease: Lease;
  #isSettled = false;

  constructor(handle: Handle, message: Received) {
    this.data = message.data;
    this.key = message.key;
    this.id = message.id;
    this.priority = message.priority;
    this.headers = message.headers;
    this.contentType = message.contentType;
    this.partition = message.partition;
    this.sequence = message.sequence;
    this.attempts = message.attempts;
    this.age = message.age;
    this.origin = message.origin;
    this.#handle = handle.whenCollected(giveBack);
    this.#lease = new Lease(handle, 'delivery');
  }

  /** False once it is settled, or another consumer may have it. */
  get isLeased(): boolean {
    return this.#lease.isValid();
  }

  /** Whether `ack`, `nack`, `reject` or `giveBack` was called. */
  get isSettled(): boolean {
    return this.#isSettled;
  }

  /** Aborts when the lease is lost, as it is at the queue's `attemptTimeout`, or the message is settled. */
  get signal(): AbortSignal {
    return this.#lease.signal();
  }

  /**
   * Has the acknowledgement publish a message to a queue in the same step, and so exactly once. Nothing is published
   * unless this try succeeds. A second call replaces the first.
   */
  setFollowUp(queue: string, data: Data, options?: MessageOptions): void {
    this.#handle.callNow('delivery.setFollowUp', { queue, data }, inTrace(currentTraceparent(), options));
  }

  /** The message is done. Resolves once the cluster has confirmed that. */
  ack(options?: Abortable): Promise<void> {
    return this.#settle('delivery.ack', options);
  }

  /** This try has failed. */
  nack(options?: NackOptions): Promise<void> {
    return this.#settle('delivery.nack', options);
  }

  /** No try can succeed: the message becomes a dead letter. */
  reject(options?: RejectOptions): Promise<void> {
    return this.#settle('delivery.reject', options);
  }

  /** Gives it back at once, which counts as no try. */
  giveBack(): void {
    this.#isSettled = true;
    this.#lease.end();
    this.#handle.free();
  }

  /** A block cannot tell this method whether it has succeeded. So an unsettled message is tried again. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.isLeased) await this.nack({ error: 'its block ended without an ack' });
    else this.#handle.free();
  }

  async #settle(operation: string, options: Abortable | undefined): Promise<void> {
    const settled = this.#handle.call(operation, undefined, options);
    const wasSettled = this.#isSettled;
    this.#isSettled = true;
    try {
      await settled;
    } catch (error) {
      // Wrong options, or a signal that had aborted, leave it as it was.
      if (error instanceof InvalidArgumentError || this.isLeased) this.#isSettled = wasSettled;
      throw error;
    } finally {
      if (this.#isSettled) this.#lease.end();
    }
  }
}

function giveBack(handle: Handle): void {
  if (handle.callNow<boolean>('delivery.isLeased')) warn('a message was dropped unsettled, and is given back');
  handle.free();
}
