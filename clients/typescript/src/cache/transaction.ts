// Several operations on keys that take effect together, if all conditions hold.

import type { Data } from '../options.ts';
import type { Condition, Entry, TtlRule, Written } from './entry.ts';
import type { Fenced } from './fence.ts';

type Ttl = Omit<TtlRule, 'clearTtl'>;

export type Operation =
  | { operation: 'get' | 'delete'; key: Data }
  | ({ operation: 'put'; key: Data; value: Data } & Ttl)
  | ({ operation: 'increment'; key: Data; by?: number | bigint } & Ttl)
  | { operation: 'touch'; key: Data; ttl: number };

export interface Transaction<Operations extends readonly Operation[] = readonly Operation[]> extends Fenced {
  conditions?: readonly ({ key: Data } & Condition)[];
  operations: Operations;
}

interface Results {
  get: Entry | null;
  delete: Written;
  put: Written;
  increment: bigint;
  touch: Written;
}

/** The result of each operation, or else the indexes of the conditions that did not hold. */
export type Transacted<Operations extends readonly Operation[] = readonly Operation[]> =
  | { committed: true; results: { [At in keyof Operations]: Results[Operations[At]['operation']] }; failed: [] }
  | { committed: false; results: []; failed: number[] };
