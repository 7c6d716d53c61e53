// What a client sees of other sessions' locks.

export interface Holder {
  session: string;
  owner: string;
  token: bigint;
  shared: boolean;
  /** The value of an election's leader. */
  value: Buffer;
}

export interface LockInfo {
  name: string;
  holderCount: number;
  waiterCount: number;
  /** At most 100. `since` is in milliseconds of Unix time. */
  holders: (Holder & { since: number })[];
}

export interface Leader {
  session: string;
  token: bigint;
  value: Buffer;
}

/** `present` lists a holder from before the watch began. `unknown` is a change that only a newer version knows. */
export interface LockChange extends Holder {
  kind: 'present' | 'acquired' | 'converted' | 'proclaimed' | 'released' | 'unknown';
  name: string;
  shard: number;
}

/** A shard's present holders are listed between `began` and `current`. After `historyLost`, forget its earlier ones. */
export type LockEvent =
  | LockChange
  | { kind: 'began'; shard: number; historyLost: boolean }
  | { kind: 'current'; shard: number }
  | { kind: 'interrupted'; cause: string }
  | { kind: 'resumed' | 'otherCluster' };
