// A namespace of the cache, by its name.

import type { Handle } from '../bridge/handle.ts';
import { checkCallback } from '../callback.ts';
import { InvalidArgumentError } from '../errors.ts';
import type { Abortable, Data } from '../options.ts';
import { Watch } from '../watch.ts';
import type { Condition, Entry, KeyEvent, Row, TtlRule, Written } from './entry.ts';
import { type Fenced, withPlainFence } from './fence.ts';
import { getOrLoad, type Loader, type LoadOptions } from './load.ts';
import type { Operation, Transacted, Transaction } from './transaction.ts';

export interface CacheOptions {
  /** Keeps copies of what it reads in a near cache of this size. Each such object has its own, so make it once. */
  nearCacheBytes?: number;
}

/** The manual's page on the cache explains these. Durations are milliseconds, and `Infinity` removes a limit. */
export interface NamespaceSettings extends Abortable {
  writePolicy?: 'back' | 'through' | 'back-local';
  /** With `back-local`, and only then. */
  writeDelay?: number;
  defaultTtl?: number;
  maxValueBytes?: number;
  maxBytes?: number;
  eviction?: 'none' | 'lru';
  nearCache?: boolean;
  requireEncryption?: boolean;
  oneShard?: boolean;
  spread?: boolean;
  deletionProtection?: boolean;
}

export interface PrefixOptions extends Abortable {
  /** Only the keys that begin with this. */
  prefix?: Data;
}

export interface NearCacheStats {
  hits: number;
  misses: number;
  keys: number;
  bytes: number;
}

interface Page {
  rows: Row<Buffer | null>[];
  pageToken: string | null;
}

export class Cache {
  readonly name: string;
  readonly #client: Handle;
  readonly #handle: Handle;

  constructor(client: Handle, name: string, options?: CacheOptions) {
    this.name = name;
    this.#client = client;
    this.#handle = client.makeNow('client.cache', { name }, options)[0].whenCollected();
  }

  /** Creates the namespace, unless one of this name exists. */
  declare(settings?: NamespaceSettings): Promise<void> {
    return this.#client.call('client.declareNamespace', { name: this.name }, settings);
  }

  /** Creates the namespace. Rejects if it exists with other settings. */
  create(settings?: NamespaceSettings): Promise<void> {
    return this.#client.call('client.createNamespace', { name: this.name }, settings);
  }

  /** Changes these settings, and leaves the others. */
  update(settings: NamespaceSettings): Promise<void> {
    return this.#client.call('client.updateNamespace', { name: this.name }, settings);
  }

  /** Deletes the namespace with all its keys. */
  deleteNamespace(options?: Abortable): Promise<void> {
    return this.#client.call('client.deleteNamespace', { name: this.name }, options);
  }

  get(key: Data, options?: Abortable): Promise<Entry | null> {
    return this.#handle.call('cache.get', { key }, options);
  }

  getMany(keys: readonly Data[], options?: Abortable): Promise<(Entry | null)[]> {
    return this.#handle.call('cache.getMany', { keys }, options);
  }

  put(key: Data, value: Data, options?: Abortable & Fenced & Condition & TtlRule): Promise<Written> {
    return this.#handle.call('cache.put', { key, value }, withPlainFence(options));
  }

  /** Writes each pair of a key and a value by itself. Pass a `Map`, or `Object.entries` of an object. */
  async putMany(pairs: Iterable<readonly [Data, Data]>, options?: Abortable): Promise<void> {
    const all = typeof pairs?.[Symbol.iterator] === 'function' ? [...pairs] : undefined;
    if (!all?.every((pair) => Array.isArray(pair))) {
      throw new InvalidArgumentError('give pairs of a key and a value, such as a Map or Object.entries(values)');
    }
    const args = { keys: all.map(([key]) => key), values: all.map(([, value]) => value) };
    await this.#handle.call('cache.putMany', args, options);
  }

  delete(key: Data, options?: Abortable & Fenced & Pick<Condition, 'ifVersion' | 'ifValue'>): Promise<Written> {
    return this.#handle.call('cache.delete', { key }, withPlainFence(options));
  }

  /** Adds `by`, which is 1 by default, and gives the sum. A missing key counts as 0. */
  increment(key: Data, options?: Abortable & Fenced & TtlRule & { by?: number | bigint }): Promise<bigint> {
    return this.#handle.call('cache.increment', { key }, withPlainFence(options));
  }

  /** Sets the key's TTL, in milliseconds. `Infinity` means that it never expires. */
  touch(key: Data, ttl: number, options?: Abortable): Promise<Written> {
    return this.#handle.call('cache.touch', { key, ttl }, options);
  }

  transact<const Operations extends readonly Operation[]>(
    transaction: Transaction<Operations>,
    options?: Abortable,
  ): Promise<Transacted<Operations>> {
    return this.#handle.call('cache.transact', withPlainFence({ ...transaction }), options);
  }

  /** Gives the key's value. If there is none, one caller among all processes runs its loader, and the others wait. */
  async getOrLoad(key: Data, loader: Loader, options?: LoadOptions): Promise<Buffer | null> {
    checkCallback(loader);
    return getOrLoad(this.#handle, { namespace: this.name, key, loader }, options);
  }

  /** Fetches the keys page by page. With `keysOnly`, the values are null. */
  scan(options?: PrefixOptions & { keysOnly?: false }): AsyncGenerator<Row, undefined>;
  scan(options: PrefixOptions & { keysOnly: boolean }): AsyncGenerator<Row<Buffer | null>, undefined>;
  async *scan(options?: PrefixOptions): AsyncGenerator<Row<Buffer | null>, undefined> {
    let page: Page | undefined;
    do {
      page = await this.#handle.call<Page>('cache.scan', { pageToken: page?.pageToken }, options);
      yield* page.rows;
    } while (page.pageToken);
  }

  /** Resolves once the watch has begun, so a scan after that misses nothing. */
  async watch(options: PrefixOptions = {}): Promise<Watch<KeyEvent>> {
    const [handle] = await this.#handle.make('cache.watch', {}, options);
    return new Watch(handle, options.signal);
  }

  nearCacheStats(): NearCacheStats {
    return this.#handle.callNow('cache.nearStats');
  }
}
