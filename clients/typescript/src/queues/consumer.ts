// Receives the messages of a queue.

import type { Handle } from '../bridge/handle.ts';
import { ClosedError } from '../errors.ts';
import type { Abortable } from '../options.ts';
import { Delivery, type Received } from './delivery.ts';

export interface ConsumerOptions extends Abortable {
  /** How many unsettled messages it has at most. It fetches them unasked. The default is 16. */
  concurrency?: number;
}

export interface ReceiveOptions extends Abortable {
  /** How long to wait for a message, in milliseconds. The default has no limit. */
  timeout?: number;
}

/** Leaving a `for await` loop over a consumer stops it, and stopping it or closing its client ends the loop. */
export class Consumer implements AsyncIterable<Delivery>, AsyncDisposable {
  readonly #handle: Handle;
  readonly #signal: AbortSignal | undefined;

  constructor(client: Handle, name: string, options?: ConsumerOptions) {
    this.#handle = client.makeNow('client.consumer', { name }, options)[0].whenCollected();
    this.#signal = options?.signal;
  }

  /** Waits for a message. Null when the timeout is over. */
  receive(options?: Abortable & { timeout?: undefined }): Promise<Delivery>;
  receive(options: ReceiveOptions): Promise<Delivery | null>;
  async receive(options: ReceiveOptions = { signal: this.#signal }): Promise<Delivery | null> {
    const [handle, message] = await this.#handle.make<Received | null>('consumer.receive', undefined, options);
    return message && new Delivery(handle, message);
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Delivery, undefined> {
    try {
      for (;;) yield await this.receive();
    } catch (error) {
      if (!(error instanceof ClosedError) || error === this.#signal?.reason) throw error;
    } finally {
      this.stop();
    }
  }

  /** Receives no more, and gives back what it has fetched ahead. The messages that you have can still be settled. */
  stop(): void {
    this.#handle.free();
  }

  /** As `stop`, but gives back your unsettled messages too, or with `drain` waits for them. Not after `stop`. */
  close(options?: { drain?: boolean }): Promise<void> {
    return this.#handle.close('consumer.close', options);
  }

  /** Resolves once it receives no more, and keeps the process alive until then. */
  stopped(): Promise<void> {
    return this.#handle.close('consumer.closed');
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
