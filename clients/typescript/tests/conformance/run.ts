// Runs the steps of one case.

import assert from 'node:assert/strict';
import { LockstepError } from '../../src/index.ts';
import { type Cluster, NODES } from '../harness/cluster.ts';
import { LIMIT_MS, until } from '../harness/waits.ts';
import { cache } from './cache.ts';
import { locks } from './locks.ts';
import { queues } from './queues.ts';
import type { Scope, Step } from './step.ts';

const OPERATIONS = { ...locks, ...queues, ...cache };
const REPAIRS: Record<string, string> = { kill: 'start', pause: 'resume' };
const FAULTS = Object.entries(REPAIRS).flat();

export function breaksNodes(steps: Step[]): boolean {
  return steps.some((step) => step.do === 'each_node' || FAULTS.includes(step.do));
}

export class Run implements AsyncDisposable {
  readonly tasks = new Map<string, { controller: AbortController; outcome: Promise<unknown> }>();
  readonly #cluster: Cluster;
  readonly #scope: Scope;
  readonly #repairs = new Map<number, string>();

  constructor(cluster: Cluster, scope: Scope) {
    this.#cluster = cluster;
    this.#scope = scope;
  }

  async steps(steps: Step[], node?: number): Promise<void> {
    for (const step of steps) {
      if (step.do === 'each_node') {
        for (let each = 0; each < NODES; each++) await this.steps(step.steps, each);
      } else if (FAULTS.includes(step.do)) {
        await this.#fault(step.do, step.node ?? node ?? assert.fail('a fault needs a node'));
      } else if (step.task) {
        const controller = new AbortController();
        const outcome = this.#outcome(step, AbortSignal.any([controller.signal, AbortSignal.timeout(2 * LIMIT_MS)]));
        this.tasks.set(step.task, { controller, outcome: outcome.catch((error: unknown) => error) });
      } else {
        await this.#check(step).catch((cause: unknown) => {
          throw new Error(`${JSON.stringify({ node, ...step })} failed`, { cause });
        });
      }
    }
  }

  /** Leaves the cluster whole for the next case. */
  async [Symbol.asyncDispose](): Promise<void> {
    for (const [node, repair] of this.#repairs) await this.#fault(repair, node);
  }

  async #fault(fault: string, node: number): Promise<void> {
    await this.#cluster.command(`${fault} ${node}`);
    const repair = REPAIRS[fault];
    if (repair) this.#repairs.set(node, repair);
    else this.#repairs.delete(node);
    if (this.#repairs.size === 0) await this.#cluster.command('wait_ready');
  }

  async #check(step: Step): Promise<void> {
    const signal = AbortSignal.timeout(LIMIT_MS);
    const expected = step.error ? { error: step.error } : (step.expect ?? null);
    if ('until' in step) return until(() => this.#outcome(step, signal), step.until);
    if (step.do !== 'join' && step.do !== 'cancel')
      return assert.deepEqual(await this.#outcome(step, signal), expected);
    const { controller, outcome } = this.tasks.get(step.on) ?? assert.fail('there is no such task');
    this.tasks.delete(step.on);
    if (step.do === 'join') return assert.deepEqual(await outcome, expected);
    controller.abort();
    assert.equal(await outcome, controller.signal.reason);
  }

  async #outcome(step: Step, signal: AbortSignal): Promise<unknown> {
    const operation = OPERATIONS[step.do] ?? assert.fail('there is no such operation');
    let result: unknown;
    try {
      for (let time = 0; time < (step.times ?? 1); time++) result = await operation(this.#scope, step, signal);
    } catch (error) {
      if (error instanceof LockstepError && error.reason) return { error: error.reason };
      throw error;
    }
    return result ?? null;
  }
}
