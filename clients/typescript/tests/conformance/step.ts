// A step of a case, and what the steps of one case share.

import assert from 'node:assert/strict';
import type { Client } from '../../src/index.ts';

/** Each step has only the fields that its operation needs. */
export interface Step {
  do: string;
  as?: string;
  on: string;
  expect?: unknown;
  error?: string;
  until?: unknown;
  times?: number;
  task?: string;
  node?: number;
  steps: Step[];

  name: string;
  names: [string, string, ...string[]];
  key: string;
  value: string;
  values: string[];
  size: number;
  every_ms: number;
  cron: string;
  attempt_timeout_ms?: number;
  by?: number;
  catch_up?: number;
  clear_ttl?: boolean;
  dead_letters_block_key?: boolean;
  delay_ms?: number;
  deletion_protection?: boolean;
  fence?: string;
  headers?: Record<string, string>;
  id?: string;
  if_absent?: boolean;
  if_present?: boolean;
  if_version?: string;
  max_backoff_ms?: number;
  max_bytes?: number;
  max_deliveries?: number;
  max_hold_ms?: number;
  min_backoff_ms?: number;
  owner?: string;
  permits?: number;
  priority?: number;
  shared?: boolean;
  single_active?: boolean;
  start_with_next?: boolean;
  time_zone?: string;
  ttl_if_new_ms?: number;
  ttl_ms?: number;
  wait_ms?: number;
}

export type Operations = Record<string, (scope: Scope, step: Step, signal: AbortSignal) => unknown>;

export class Scope {
  readonly client: Client;
  /** Of the case's queue, topic and namespace. */
  readonly name: string;
  readonly #made = new Map<string, unknown>();
  /** Also what has no label, or has lost it: the garbage collector must not end it. */
  readonly #kept: unknown[] = [];

  constructor(client: Client, name: string) {
    this.client = client;
    this.name = name;
  }

  prefixed(name: string): string {
    return `${this.name}/${name}`;
  }

  keep(label: string | undefined, made: unknown): void {
    this.#kept.push(made);
    if (label) this.#made.set(label, made);
  }

  get<T>(label: string): T {
    assert.ok(this.#made.has(label), `nothing is called ${label}`);
    return this.#made.get(label) as T;
  }

  /** Makes it at its first use. */
  shared<T>(label: string, make: () => T): T {
    if (!this.#made.has(label)) this.keep(label, make());
    return this.get(label);
  }
}
