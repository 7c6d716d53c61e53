// One client's calls as promises.
//
// Invariant: a pending call keeps the process alive, and nothing else does. No call's promise is handled here, so a
// failure that nobody awaits is an unhandled rejection.

import { addAbortListener } from 'node:events';
import { writeSync } from 'node:fs';
import { MessageChannel } from 'node:worker_threads';
import { warn } from '../log.ts';
import { Decoder } from './decoder.ts';
import { Encoder } from './encoder.ts';
import { Failure, raise, toError } from './failure.ts';
import { newBridge } from './library.ts';

/** How long an exit waits for releases and confirmations: enough for an election, and short enough for a person. */
const EXIT_TIMEOUT_MS = 3_000;
/** How often it looks meanwhile: about the time of a commit. */
const EXIT_POLL_MS = 2;
const PUBLISH = 'producer.publish';

export interface Request {
  id: number;
  /** Reachable while the call is pending, so that the garbage collector does not free it. */
  target: { readonly id: number };
  operation: string;
  args: object;
  signal?: AbortSignal | undefined;
}

interface Pending {
  target: object;
  operation: string;
  resolve(value: unknown): void;
  listener: Disposable | undefined;
}

export class Connection {
  static readonly #open = new Map<symbol, Connection>();

  /** Each is called after the client or a session was closed, which ends the leases in it. */
  readonly leaseChecks = new Set<() => void>();
  readonly #key = Symbol();
  readonly #bridge = newBridge(Connection.#notifier(this.#key));
  readonly #pending = new Map<number, Pending>();
  /** Keeps the event loop alive while it is referenced. Unlike a timer, no test framework fakes it. */
  readonly #keepAlive = new MessageChannel().port1;
  /** Those whose promises have not rejected yet, and never will if the process exits now. */
  #failedMessages = 0;
  #lastId = 0;
  #closed: Promise<void> | undefined;

  constructor() {
    if (Connection.#open.size === 0) process.on('exit', Connection.#atExit);
    Connection.#open.set(this.#key, this);
  }

  /** The bridge keeps this function alive. If that referred to its connection, neither could ever be collected. */
  static #notifier(key: symbol): () => void {
    return () => {
      const connection = Connection.#open.get(key);
      if (connection) connection.#dispatch();
    };
  }

  nextId(): number {
    return ++this.#lastId;
  }

  call(request: Request): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const { id, target, operation, signal } = request;
      signal?.throwIfAborted();
      const result = this.#start(request);
      if (result !== undefined) return resolve(this.#outcome(operation, result));
      const listener =
        signal &&
        addAbortListener(signal, () => {
          this.#take(id);
          this.#bridge.free(id);
          reject(signal.reason as Error);
        });
      this.#expect(id, { target, operation, resolve, listener });
    });
  }

  /** For the operations that do not wait. One that would wait is cancelled, and gives undefined. */
  callNow(request: Request): unknown {
    const result = this.#start(request);
    if (result === undefined) this.#bridge.free(request.id);
    if (result instanceof Failure) throw toError(result);
    return result;
  }

  free(id: number): void {
    this.#bridge.free(id);
  }

  checkLeases(): void {
    for (const check of this.leaseChecks) check();
  }

  close(): Promise<void> {
    if (this.#closed) return this.#closed;
    const { promise, resolve } = Promise.withResolvers<unknown>();
    this.#closed = promise.then(() => {
      this.#keepAlive.close();
      Connection.#open.delete(this.#key);
      if (Connection.#open.size === 0) process.off('exit', Connection.#atExit);
    });
    const id = this.nextId();
    this.#expect(id, { target: this, operation: 'close', resolve, listener: undefined });
    this.#bridge.close(id);
    this.checkLeases();
    return this.#closed;
  }

  /** Gives the result, or undefined if that will be an event. */
  #start({ id, target, operation, args }: Request): unknown {
    const { buffer, length } = Encoder.encode(operation, args);
    const reply = this.#bridge.call(id, target.id, buffer, length);
    return reply ? new Decoder(reply).value() : undefined;
  }

  #expect(id: number, pending: Pending): void {
    if (this.#pending.set(id, pending).size === 1) this.#keepAlive.ref();
  }

  #take(id: number): Pending | undefined {
    const pending = this.#pending.get(id);
    if (this.#pending.delete(id) && this.#pending.size === 0) this.#keepAlive.unref();
    pending?.listener?.[Symbol.dispose]();
    return pending;
  }

  /** Settles the calls that were answered. */
  #dispatch(): void {
    const events = new Decoder(this.#bridge.events());
    while (events.hasMore) {
      const id = events.int();
      const result = events.value();
      if (id === 0) warn(result as string);
      const pending = this.#take(id);
      pending?.resolve(this.#outcome(pending.operation, result));
    }
  }

  /** What a call's promise resolves to. */
  #outcome(operation: string, result: unknown): unknown {
    if (!(result instanceof Failure)) return result;
    if (operation === PUBLISH) {
      this.#failedMessages++;
      queueMicrotask(() => this.#failedMessages--);
    }
    return raise(result);
  }

  /** Closes the clients that are still open. The event loop has ended, so this blocks, and no promise settles any more. */
  static readonly #atExit = (): void => {
    const connections = [...Connection.#open.values()];
    const giveUp = performance.now() + EXIT_TIMEOUT_MS;
    const sleeper = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
    let unconfirmed = 0;
    for (const connection of connections) void connection.close();
    for (const connection of connections) {
      while (connection.#pending.size > 0 && performance.now() < giveUp) {
        Atomics.wait(sleeper, 0, 0, EXIT_POLL_MS);
        connection.#dispatch();
      }
      const unanswered = [...connection.#pending.values()].filter(({ operation }) => operation === PUBLISH);
      unconfirmed += unanswered.length + connection.#failedMessages;
    }
    if (unconfirmed > 0) {
      writeSync(2, `LockstepWarning: ${unconfirmed} messages were not confirmed at exit, and may be lost\n`);
    }
  };
}
