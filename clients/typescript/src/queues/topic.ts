// A topic, by its name. It copies each message into the queues that subscribe to it.

import type { Handle } from '../bridge/handle.ts';
import type { Abortable } from '../options.ts';
import { Producer } from './producer.ts';

export interface SubscribeOptions extends Abortable {
  /** The headers that a message must have. */
  filter?: Record<string, string>;
}

export interface Subscription {
  queue: string;
  filter: Record<string, string>;
  suspended: boolean;
}

export class Topic {
  readonly name: string;
  readonly #client: Handle;

  constructor(client: Handle, name: string) {
    this.name = name;
    this.#client = client;
  }

  /** Creates the topic, unless it exists. */
  create(options?: Abortable): Promise<void> {
    return this.#client.call('client.createTopic', { name: this.name }, options);
  }

  delete(options?: Abortable): Promise<void> {
    return this.#client.call('client.deleteTopic', { name: this.name }, options);
  }

  subscribe(queue: string, options?: SubscribeOptions): Promise<void> {
    return this.#client.call('client.subscribe', { name: this.name, queue }, options);
  }

  unsubscribe(queue: string, options?: Abortable): Promise<void> {
    return this.#client.call('client.unsubscribe', { name: this.name, queue }, options);
  }

  subscriptions(options?: Abortable): Promise<Subscription[]> {
    return this.#client.call('client.subscriptions', { name: this.name }, options);
  }

  producer(): Producer {
    return new Producer(this.#client, this.name, true);
  }
}
