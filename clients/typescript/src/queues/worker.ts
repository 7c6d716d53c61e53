// Runs a handler on the messages of a queue.
//
// Invariants: at most `concurrency` handlers run at a time, and nothing that one throws ends the worker. When it stops,
// what was not begun is given back at once, and what was begun is finished and settled.

import { inspect } from 'node:util';
import { ClosedError } from '../errors.ts';
import { warn } from '../log.ts';
import { traceProcess } from '../trace.ts';
import type { Consumer } from './consumer.ts';
import type { Delivery } from './delivery.ts';

export type Handler = (delivery: Delivery) => unknown;

export class Worker {
  readonly #queue: string;
  readonly #handler: Handler;
  /** Messages that are being handled or settled. The consumer's own count leaves out those whose lease is lost. */
  #running = 0;
  #onFinish: (() => void) | undefined;

  constructor(queue: string, handler: Handler) {
    this.#queue = queue;
    this.#handler = handler;
  }

  async run(consumer: Consumer, concurrency: number, stop: AbortSignal): Promise<void> {
    let drained: Promise<void> | undefined;
    const drain = (): void => void (drained ??= consumer.close({ drain: true }));
    stop.addEventListener('abort', drain);
    // Keeps the process alive while all handlers are busy, and no receive is pending.
    const stopped = consumer.stopped();
    try {
      while (!stop.aborted) {
        // Only for a free handler: a received message that waited for one would fail at its attempt timeout.
        while (this.#running >= concurrency) await this.#oneHasFinished();
        const delivery = await consumer.receive();
        if (stop.aborted || !delivery.isLeased) delivery.giveBack();
        else void this.#process(delivery);
      }
    } catch (error) {
      if (!(error instanceof ClosedError)) throw error;
    } finally {
      stop.removeEventListener('abort', drain);
      drain();
      while (this.#running > 0) await this.#oneHasFinished();
      await Promise.all([drained, stopped]);
    }
  }

  #oneHasFinished(): Promise<void> {
    return new Promise((resolve) => (this.#onFinish = resolve));
  }

  async #process(delivery: Delivery): Promise<void> {
    this.#running++;
    try {
      await this.#handle(delivery);
    } catch (error) {
      warn(`${this.#describe(delivery)} was not settled, and may be delivered again`, error);
    } finally {
      this.#running--;
      this.#onFinish?.();
    }
  }

  async #handle(delivery: Delivery): Promise<void> {
    try {
      await traceProcess(this.#queue, delivery.headers.traceparent, () => this.#handler(delivery));
    } catch (error) {
      warn(`${this.#describe(delivery)} failed in try ${delivery.attempts + 1}`, error);
      const text = (error instanceof Error ? String(error) : inspect(error)).toWellFormed();
      if (!delivery.isSettled) await delivery.nack({ error: text });
      return;
    }
    if (!delivery.isSettled) await delivery.ack();
  }

  #describe({ partition, sequence }: Delivery): string {
    return `message ${partition}/${sequence} of the queue "${this.#queue}"`;
  }
}
