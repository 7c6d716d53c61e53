// Sends messages to a queue or a topic.
//
// Invariant: messages are sent in the order of their calls, whether or not the program awaits each.

import type { Handle } from '../bridge/handle.ts';
import type { Abortable, Data } from '../options.ts';
import { traceSend } from '../trace.ts';
import { inTrace, type MessageOptions } from './message.ts';

export interface PublishOptions extends MessageOptions, Abortable {}

/** Where a message is stored. A duplicate of an earlier `id` has no place, and both numbers are 0. */
export interface Published {
  duplicate: boolean;
  partition: number;
  sequence: number;
}

/** Make one and keep it: messages that are under way at the same time share a request. */
export class Producer implements AsyncDisposable {
  readonly #handle: Handle;
  readonly #name: string;
  #closed: Promise<void> | undefined;

  constructor(client: Handle, name: string, topic: boolean) {
    this.#handle = client.makeNow('client.producer', { name, topic })[0].whenCollected();
    this.#name = name;
  }

  /** Resolves once the message is stored. */
  publish(data: Data, options?: PublishOptions): Promise<Published> {
    return traceSend(this.#name, (traceparent) =>
      this.#handle.call('producer.publish', { data }, inTrace(traceparent, options)),
    );
  }

  /** Waits until there is room for more. Await it in a loop that publishes without awaiting each message. */
  ready(options?: Abortable): Promise<void> {
    return this.#handle.call('producer.ready', {}, options);
  }

  /** Waits until all earlier messages are stored or have failed. Only its own promise tells of a message's failure. */
  flush(options?: Abortable): Promise<void> {
    return this.#handle.call('producer.flush', {}, options);
  }

  /** Flushes, and takes no more messages. */
  close(): Promise<void> {
    return (this.#closed ??= this.#handle.close('producer.close'));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
