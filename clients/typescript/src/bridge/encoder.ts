// Writes a request as bytes.
//
// Invariant: what has no faithful copy is refused, and the work is bounded.

import { isUint8Array } from 'node:util/types';
import { InvalidArgumentError } from '../errors.ts';
import * as tags from './tags.ts';

/** Most requests fit. A larger buffer is not kept. */
const USUAL_BYTES = 64 << 10;
/** What a client's unfinished calls may take in all. */
const MAX_BYTES = 256 << 20;
/** Far more keys than a call can send. */
const MAX_ITEMS = 1 << 20;
/** The deepest argument is a field of a step in a transaction's list. The bound also ends cycles. */
const MAX_DEPTH = 4;
/** A tag, and a count or a number. */
const HEADER_BYTES = 9;
/** Up to this length, a loop copies ASCII faster than a call into Node.js does. */
const SHORT_TEXT = 32;

export class Encoder {
  /** Absent while it is in use, because a getter among the arguments may make a call of its own. */
  static #idle: Encoder | undefined;

  buffer = Buffer.allocUnsafeSlow(USUAL_BYTES);
  length = 0;

  /** The result is valid until the next call. */
  static encode(operation: string, args: object): Encoder {
    const encoder = Encoder.#idle ?? new Encoder();
    Encoder.#idle = undefined;
    encoder.length = 0;
    encoder.#text(operation, operation);
    encoder.#fields(args, 0);
    if (encoder.buffer.length === USUAL_BYTES) Encoder.#idle = encoder;
    return encoder;
  }

  /** Gives their number. */
  #fields(object: object, depth: number): number {
    const names = Object.keys(object);
    for (const name of names) {
      this.#text(name, name);
      this.#value(name, (object as Record<string, unknown>)[name], depth + 1);
    }
    return names.length;
  }

  #value(name: string, value: unknown, depth: number): void {
    if (depth > MAX_DEPTH) refuse(name, 'is nested too deeply, or contains itself');
    this.#reserve(name, HEADER_BYTES);
    if (typeof value === 'string') {
      this.#tag(tags.TEXT);
      this.#text(name, value);
    } else if (value === undefined || value === null) {
      this.#tag(tags.NULL);
    } else if (typeof value === 'boolean') {
      this.#tag(value ? tags.TRUE : tags.FALSE);
    } else if (typeof value === 'number') {
      this.#number(value);
    } else if (typeof value === 'bigint') {
      if (BigInt.asIntN(64, value) !== value) refuse(name, 'must fit into 64 bits');
      this.#tag(tags.LONG);
      this.length = this.buffer.writeBigInt64BE(value, this.length);
    } else if (typeof value === 'object') {
      this.#object(name, value, depth);
    } else {
      refuse(name, `cannot be a ${typeof value}`);
    }
  }

  #number(value: number): void {
    const isWhole = Number.isSafeInteger(value);
    this.#tag(isWhole ? tags.INT : tags.FLOAT);
    this.length = isWhole
      ? this.buffer.writeBigInt64BE(BigInt(value), this.length)
      : this.buffer.writeDoubleBE(value, this.length);
  }

  #object(name: string, value: object, depth: number): void {
    if (isUint8Array(value)) {
      this.#reserve(name, HEADER_BYTES + value.length);
      this.#tag(tags.BYTES);
      this.#count(value.length);
      this.buffer.set(value, this.length);
      this.length += value.length;
    } else if (Array.isArray(value)) {
      if (value.length > MAX_ITEMS) refuse(name, 'has too many items: make several calls');
      this.#tag(tags.LIST);
      this.#count(value.length);
      for (const item of value) this.#value(name, item, depth + 1);
    } else if (isPlain(value)) {
      this.#tag(tags.MAP);
      const at = this.length;
      this.#count(0);
      const count = this.#fields(value, depth);
      this.buffer.writeUInt32BE(count, at);
    } else {
      refuse(name, 'must be text, a number, a Uint8Array, an array or a plain object');
    }
  }

  #text(name: string, text: string): void {
    const at = this.length;
    if (text.length <= SHORT_TEXT) {
      this.#reserve(name, HEADER_BYTES + text.length);
      this.#count(text.length);
      let bits = 0;
      for (let index = 0; index < text.length; index++) bits |= this.buffer[this.length++] = text.charCodeAt(index);
      if (bits < 0x80) return;
      this.length = at;
    }
    if (!text.isWellFormed()) refuse(name, 'has half of a surrogate pair: pass bytes, or cut the text between characters');
    const size = Buffer.byteLength(text);
    this.#reserve(name, HEADER_BYTES + size);
    this.#count(size);
    this.length += this.buffer.write(text, this.length);
  }

  #tag(tag: number): void {
    this.buffer[this.length++] = tag;
  }

  #count(count: number): void {
    this.length = this.buffer.writeUInt32BE(count, this.length);
  }

  #reserve(name: string, bytes: number): void {
    const needed = this.length + bytes;
    if (needed <= this.buffer.length) return;
    if (needed > MAX_BYTES) refuse(name, `makes the call larger than ${MAX_BYTES >> 20} MiB`);
    const larger = Buffer.allocUnsafeSlow(Math.min(2 * needed, MAX_BYTES));
    this.buffer.copy(larger, 0, 0, this.length);
    this.buffer = larger;
  }
}

/** False for a `Map`, a `Date` and the like, whose content is not in their properties. It holds across realms. */
export function isPlain(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

function refuse(name: string, problem: string): never {
  throw new InvalidArgumentError(`${name} ${problem}`);
}
