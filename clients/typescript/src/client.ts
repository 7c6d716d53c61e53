// Connecting, and the way to all services.

import { Connection } from './bridge/connection.ts';
import { Handle } from './bridge/handle.ts';
import { Cache, type CacheOptions } from './cache/cache.ts';
import type { Leader, LockEvent, LockInfo } from './locks/events.ts';
import { type Grant, Leadership } from './locks/hold.ts';
import { type CampaignOptions, Session, type SessionOptions } from './locks/session.ts';
import { LockSource } from './locks/source.ts';
import type { Abortable } from './options.ts';
import { Queue } from './queues/queue.ts';
import { Schedule } from './queues/schedule.ts';
import { Topic } from './queues/topic.ts';
import { currentTraceparent } from './trace.ts';
import { Watch } from './watch.ts';

/** What is left out comes from the variables that `lockstepctl` reads. An empty path is no file. */
export interface ConnectOptions extends Abortable {
  /** Addresses of nodes. One is enough. The default is `LOCKSTEP_ENDPOINTS`, or `127.0.0.1:7400`. */
  endpoints?: readonly string[];
  /** Uses no other addresses, as behind a tunnel. */
  onlyEndpoints?: boolean;
  /** How long one attempt to connect may take, in milliseconds. */
  connectTimeout?: number;
  /** How long a call retries, in milliseconds. The default is 10,000. */
  requestTimeout?: number;
  /** The file with the cluster's CA certificate, which turns on TLS. */
  authority?: string;
  /** The certificate's file, for mutual TLS. */
  certificate?: string;
  /** The private key's file, for mutual TLS. */
  key?: string;
  /** A file with the client's token, which you can rotate. */
  tokenFile?: string;
  token?: string;
}

/** Connects to a cluster, given one of its addresses or options. Share the client in the whole program. */
export async function connect(options?: string | ConnectOptions): Promise<Client> {
  const connection = new Connection();
  try {
    const settings = typeof options === 'string' ? { endpoints: [options] } : options;
    const [handle] = await new Handle(connection, 0).make('client.connect', {}, settings as ConnectOptions);
    return new Client(handle);
  } catch (error) {
    await connection.close();
    throw error;
  }
}

/** Its locks are in a session that it opens, and opens again after a loss, by itself. */
export class Client extends LockSource implements AsyncDisposable {
  queue(name: string): Queue {
    return new Queue(this.handle, name);
  }

  topic(name: string): Topic {
    return new Topic(this.handle, name);
  }

  schedule(name: string): Schedule {
    return new Schedule(this.handle, name);
  }

  cache(name: string, options?: CacheOptions): Cache {
    return new Cache(this.handle, name, options);
  }

  async session(options?: SessionOptions): Promise<Session> {
    const [handle, { id }] = await this.handle.make<{ id: string }>('client.openSession', {}, options);
    return new Session(handle, id);
  }

  /** Waits to lead an election, through outages too. Call it again when the lead is lost. */
  async campaign(name: string, options?: CampaignOptions): Promise<Leadership> {
    const args = { name, traceparent: currentTraceparent() };
    return new Leadership(...(await this.handle.make<Grant>('source.campaign', args, options)));
  }

  /** Tells who leads an election now, and then each change. Null means that nobody does. */
  observe(name: string, options?: Abortable): Watch<Leader | null> {
    return new Watch(this.handle.makeNow('client.observe', { name }, options)[0], options?.signal);
  }

  /** Tells who holds a lock now, and then each change. With `prefix`, of all locks whose names begin with `name`. */
  watch(name: string, options?: Abortable & { prefix?: boolean }): Watch<LockEvent> {
    return new Watch(this.handle.makeNow('client.watchLocks', { name }, options)[0], options?.signal);
  }

  getLock(name: string, options?: Abortable): Promise<LockInfo> {
    return this.handle.call('client.getLock', { name }, options);
  }

  /** Whether a holder of the lock has this fencing token now. */
  validate(name: string, token: bigint, options?: Abortable): Promise<boolean> {
    return this.handle.call('client.validate', { name, token }, options);
  }

  resizeSemaphore(name: string, size: number, options?: Abortable): Promise<void> {
    return this.handle.call('client.resizeSemaphore', { name, size }, options);
  }

  /**
   * Closes anybody's session, and gives the milliseconds for which it may keep its locks. With `now`, they are released
   * at once, before their holder knows.
   */
  closeSession(id: string, options?: Abortable & { now?: boolean }): Promise<number> {
    return this.handle.call('client.closeSession', { session: id }, options);
  }

  /** Resolves if a majority of the nodes answers and accepts this client. It needs no right. */
  ping(options?: Abortable): Promise<void> {
    return this.handle.call('client.ping', {}, options);
  }

  /** Releases all locks, gives back unsettled messages, and ends all waits. Writes get ten seconds to finish. */
  close(): Promise<void> {
    return this.handle.connection.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
