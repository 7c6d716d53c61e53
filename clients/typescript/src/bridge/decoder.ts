// Reads results and events from bytes.
//
// Invariant: values are copies, so one that a program keeps does not keep all the others of its batch.

import { LockstepError } from '../errors.ts';
import { Failure } from './failure.ts';
import * as tags from './tags.ts';

/** The names of fields repeat, and making a string costs more than the rest of a field. Each hash keeps its latest. */
const knownNames = new Array<string>(256).fill('');

export class Decoder {
  readonly #buffer: Buffer;
  #at = 0;

  constructor(buffer: Buffer) {
    this.#buffer = buffer;
  }

  get hasMore(): boolean {
    return this.#at < this.#buffer.length;
  }

  /** A number of 64 bits without a tag, as an event begins with. */
  int(): number {
    return (this.#count() | 0) * 2 ** 32 + this.#count();
  }

  /** A value, or a `Failure`. */
  value(): unknown {
    const tag = this.#buffer[this.#skip(1)];
    switch (tag) {
      case tags.NULL:
        return null;
      case tags.FALSE:
      case tags.TRUE:
        return tag === tags.TRUE;
      case tags.INT:
        return this.int();
      case tags.LONG:
        return this.#buffer.readBigInt64BE(this.#skip(8));
      case tags.TEXT:
        return this.#text();
      case tags.BYTES:
        return this.#bytes();
      case tags.LIST:
        return Array.from({ length: this.#count() }, () => this.value());
      case tags.MAP:
        return this.#map();
      case tags.ERROR:
        return new Failure(this.#text(), this.#text(), this.#text());
      default:
        throw new LockstepError(`the native library has sent the unknown tag ${tag}: use the one of this version`);
    }
  }

  #map(): Record<string, unknown> {
    const map: Record<string, unknown> = {};
    for (let left = this.#count(); left > 0; left--) {
      const name = this.#name();
      const value = this.value();
      // An assignment to this name would try to set the prototype. A header may have it.
      if (name !== '__proto__') map[name] = value;
      else Object.defineProperty(map, name, { value, enumerable: true, writable: true, configurable: true });
    }
    return map;
  }

  #name(): string {
    const length = this.#count();
    const start = this.#skip(length);
    let hash = 0;
    for (let at = start; at < this.#at; at++) hash = (hash * 31 + this.#buffer[at]!) & 0xff;
    const known = knownNames[hash]!;
    let same = 0;
    while (same < length && known.charCodeAt(same) === this.#buffer[start + same]) same++;
    if (same === length && known.length === length) return known;
    const name = this.#buffer.toString('utf8', start, this.#at);
    // The comparison above is right only for ASCII.
    if (Buffer.byteLength(name) === name.length) knownNames[hash] = name;
    return name;
  }

  #text(): string {
    return this.#buffer.toString('utf8', this.#skip(this.#count()), this.#at);
  }

  #bytes(): Buffer {
    const bytes = Buffer.allocUnsafe(this.#count());
    this.#buffer.copy(bytes, 0, this.#skip(bytes.length), this.#at);
    return bytes;
  }

  #count(): number {
    return this.#buffer.readUInt32BE(this.#skip(4));
  }

  /** Gives where it was. */
  #skip(bytes: number): number {
    return (this.#at += bytes) - bytes;
  }
}
