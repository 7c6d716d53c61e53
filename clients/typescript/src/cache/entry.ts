// What reads and writes of keys take and give. Durations are milliseconds.

import type { Data } from '../options.ts';

export interface Entry {
  value: Buffer;
  /** Changes with each write. Pass it as `ifVersion`. */
  version: string;
}

export interface Written {
  /** False if a condition did not hold, or there was nothing to delete or touch. */
  written: boolean;
  /** The version that the key has now. */
  version: string;
}

/** Give at most one. */
export interface Condition {
  ifAbsent?: boolean;
  ifPresent?: boolean;
  ifVersion?: string;
  ifValue?: Data;
}

/** Give at most one. Without any, a write keeps the key's TTL. */
export interface TtlRule {
  /** `Infinity` means that the key never expires. */
  ttl?: number;
  /** Applies only if the write creates the key. */
  ttlIfNew?: number;
  clearTtl?: boolean;
}

export interface Row<Value = Buffer> {
  key: Buffer;
  value: Value;
  version: string;
  /** What is left of it. Null if the key never expires. */
  ttl: number | null;
}

/** After `missed`, read the keys again. */
export type KeyEvent =
  ({ kind: 'written'; key: Buffer } & Entry) | { kind: 'deleted'; key: Buffer } | { kind: 'missed' };
