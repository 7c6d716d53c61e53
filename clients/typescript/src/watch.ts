// The events of a watch, as an async iterator.
//
// Invariant: a wait that is aborted loses no event, because its call stays for the next wait.

import { addAbortListener } from 'node:events';
import { checked, type Handle } from './bridge/handle.ts';
import { ClosedError } from './errors.ts';
import type { Abortable } from './options.ts';

/** Leaving a `for await` loop over a watch closes it, and closing it or its client ends the loop. */
export class Watch<Event> implements AsyncIterableIterator<Event, undefined>, Disposable {
  readonly #handle: Handle;
  readonly #signal: AbortSignal | undefined;
  /** The calls whose waits were aborted, oldest first. */
  readonly #abandoned: Promise<Event>[] = [];
  #isClosed = false;

  constructor(handle: Handle, signal: AbortSignal | undefined) {
    this.#handle = handle.whenCollected();
    this.#signal = signal;
  }

  /** Waits for the next event. The default signal is the watch's own. */
  async next(options: Abortable = {}): Promise<IteratorResult<Event, undefined>> {
    const signal = checked(options).signal ?? this.#signal;
    if (this.#isClosed) return { done: true, value: undefined };
    try {
      signal?.throwIfAborted();
      const call = this.#abandoned.shift() ?? this.#handle.call<Event>('watch.next');
      return { done: false, value: await (signal ? this.#abortable(call, signal) : call) };
    } catch (error) {
      // A loop does not call `return` after an error.
      if (this.#signal?.aborted) this.close();
      if (error instanceof ClosedError && error !== signal?.reason) return { done: true, value: undefined };
      throw error;
    }
  }

  return(): Promise<IteratorReturnResult<undefined>> {
    this.close();
    return Promise.resolve({ done: true, value: undefined });
  }

  close(): void {
    this.#isClosed = true;
    this.#handle.free();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #abortable(call: Promise<Event>, signal: AbortSignal): Promise<Event> {
    return new Promise((resolve, reject) => {
      const listener = addAbortListener(signal, () => {
        this.#abandoned.push(call);
        reject(signal.reason as Error);
      });
      const settle = (): void => {
        listener[Symbol.dispose]();
        resolve(call);
      };
      call.then(settle, settle);
    });
  }
}
