// An object in the bridge, and the calls of its operations. clients/bridge/src/operations lists them.
//
// Invariant: a user's options go to the bridge as they are, which refuses what it does not know.

import { ClosedError, InvalidArgumentError } from '../errors.ts';
import type { Abortable } from '../options.ts';
import type { Connection, Request } from './connection.ts';

const NO_ARGUMENTS = {};

/** For a handle that the program has let go of without closing it. */
type Cleanup = (handle: Handle) => void;

const collected = new FinalizationRegistry<{ connection: Connection; id: number; cleanup: Cleanup }>(
  ({ connection, id, cleanup }) => cleanup(new Handle(connection, id)),
);

export class Handle {
  readonly connection: Connection;
  readonly id: number;

  constructor(connection: Connection, id: number) {
    this.connection = connection;
    this.id = id;
  }

  call<T = void>(operation: string, args: object = NO_ARGUMENTS, options?: Abortable): Promise<T> {
    return this.#call(this.connection.nextId(), operation, args, options) as Promise<T>;
  }

  /** For an operation that makes an object: gives its handle too. */
  async make<T>(operation: string, args: object = NO_ARGUMENTS, options?: Abortable): Promise<[Handle, T]> {
    const id = this.connection.nextId();
    const value = (await this.#call(id, operation, args, options)) as T;
    return [new Handle(this.connection, id), value];
  }

  /** For an operation that does not wait. */
  callNow<T>(operation: string, args: object = NO_ARGUMENTS, options?: object): T {
    return this.connection.callNow(this.#request(this.connection.nextId(), operation, args, options)) as T;
  }

  /** For an operation that makes an object without waiting. */
  makeNow<T>(operation: string, args: object = NO_ARGUMENTS, options?: object): [Handle, T] {
    const id = this.connection.nextId();
    const value = this.connection.callNow(this.#request(id, operation, args, options)) as T;
    return [new Handle(this.connection, id), value];
  }

  /** For an operation that closes the object, which its client may have done before. */
  async close(operation: string, args?: object): Promise<void> {
    try {
      await this.call(operation, args);
    } catch (error) {
      if (!(error instanceof ClosedError)) throw error;
    }
  }

  free(): void {
    this.connection.free(this.id);
  }

  /** Frees the object when this handle is garbage-collected, or calls `cleanup`, which must not refer to this handle. */
  whenCollected(cleanup: Cleanup = free): this {
    collected.register(this, { connection: this.connection, id: this.id, cleanup }, this);
    return this;
  }

  /** Takes `whenCollected` back. */
  forget(): void {
    collected.unregister(this);
  }

  #call(id: number, operation: string, args: object, options?: Abortable): Promise<unknown> {
    try {
      return this.connection.call(this.#request(id, operation, args, options));
    } catch (error) {
      return Promise.reject(error as InvalidArgumentError);
    }
  }

  #request(id: number, operation: string, args: object, options?: Abortable): Request {
    if (options === undefined) return { id, target: this, operation, args };
    const { signal, ...rest } = checked(options);
    return { id, target: this, operation, args: Object.assign(rest, args), signal };
  }
}

/** Refuses what would be taken for empty options, such as a timeout or a signal in their place. */
export function checked<T extends Abortable>(options: T): T {
  if (typeof options !== 'object' || options === null || Array.isArray(options) || 'aborted' in options) {
    throw new InvalidArgumentError('options must be an object, such as { signal }');
  }
  if (options.signal !== undefined && typeof options.signal?.throwIfAborted !== 'function') {
    throw new InvalidArgumentError('signal must be an AbortSignal');
  }
  return options;
}

function free(handle: Handle): void {
  handle.free();
}
