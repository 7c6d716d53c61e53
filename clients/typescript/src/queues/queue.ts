// A queue, by its name.

import { checked, type Handle } from '../bridge/handle.ts';
import { checkCallback } from '../callback.ts';
import type { Abortable } from '../options.ts';
import { untilStopped } from '../shutdown.ts';
import { Consumer, type ConsumerOptions } from './consumer.ts';
import { Producer } from './producer.ts';
import { type Handler, Worker } from './worker.ts';

/** As in the other clients. */
const DEFAULT_CONCURRENCY = 16;

/** The manual's page on queues explains these. Durations are milliseconds, and `Infinity` removes a limit. */
export interface QueueSettings extends Abortable {
  partitions?: number;
  visibility?: number;
  maxDeliveries?: number;
  /** Empty for none. */
  deadLetterQueue?: string;
  singleActiveConsumer?: boolean;
  paused?: boolean;
  requireEncryption?: boolean;
  maxLength?: number;
  maxBytes?: number;
  overflow?: 'reject' | 'drop-oldest';
  maxMessageBytes?: number;
  idWindow?: number;
  maxInFlight?: number;
  retention?: number;
  countTimeouts?: boolean;
  /** 0 takes the setting back, as for `maxBackoff`. */
  minBackoff?: number;
  maxBackoff?: number;
  attemptTimeout?: number;
  deadLettersBlockKey?: boolean;
  deletionProtection?: boolean;
  labels?: Record<string, string>;
}

export interface Depth {
  ready: number;
  /** Those of the ready messages that consumers could get now. Scale workers by this. */
  deliverable: number;
  delayed: number;
  inFlight: number;
  dead: number;
  bytes: number;
  consumers: number;
  /** The age of the oldest message, in milliseconds. */
  oldest: number;
}

export interface WorkOptions {
  /** How many handlers run at a time. The default is 16. */
  concurrency?: number;
  /** Stops the worker. Without it, SIGTERM and SIGINT do. */
  signal?: AbortSignal | undefined;
}

export class Queue {
  readonly name: string;
  readonly #client: Handle;

  constructor(client: Handle, name: string) {
    this.name = name;
    this.#client = client;
  }

  /** Creates the queue, unless one of this name exists. */
  declare(settings?: QueueSettings): Promise<void> {
    return this.#call('client.declareQueue', settings);
  }

  /** Creates the queue. Rejects if it exists with other settings. */
  create(settings?: QueueSettings): Promise<void> {
    return this.#call('client.createQueue', settings);
  }

  /** Changes these settings, and leaves the others. */
  update(settings: QueueSettings): Promise<void> {
    return this.#call('client.updateQueue', settings);
  }

  delete(options?: Abortable & { ifEmpty?: boolean }): Promise<void> {
    return this.#call('client.deleteQueue', options);
  }

  depth(options?: Abortable): Promise<Depth> {
    return this.#call('client.queueDepth', options);
  }

  /** Drops the messages that wait, and gives their number. */
  purge(options?: Abortable): Promise<number> {
    return this.#call('client.purgeQueue', options);
  }

  /** Gives the dead letters another chance, and gives their number. */
  redrive(options?: Abortable): Promise<number> {
    return this.#call('client.redriveQueue', options);
  }

  /** Drops the delayed messages that have this id. False if there is none, or it was due before. */
  cancelDelayed(id: string, options?: Abortable): Promise<boolean> {
    return this.#client.call('client.cancelDelayed', { name: this.name, id }, options);
  }

  producer(): Producer {
    return new Producer(this.#client, this.name, false);
  }

  /** A `signal` in the options ends the consumer's `for await` loops. */
  consumer(options?: ConsumerOptions): Consumer {
    return new Consumer(this.#client, this.name, options);
  }

  /**
   * Calls `handler` for each message, and acknowledges the message when it returns. If it throws, that is logged, and
   * the message is tried again after the queue's backoff. Resolves after the running handlers, once it is stopped or its
   * client is closed.
   */
  async work(handler: Handler, options: WorkOptions = {}): Promise<void> {
    checkCallback(handler);
    const { signal, concurrency = DEFAULT_CONCURRENCY, ...unknown } = checked(options);
    const consumer = this.consumer({ ...unknown, concurrency });
    await untilStopped(signal, (stop) => new Worker(this.name, handler).run(consumer, concurrency, stop));
  }

  #call<T>(operation: string, options: Abortable | undefined): Promise<T> {
    return this.#client.call(operation, { name: this.name }, options);
  }
}
