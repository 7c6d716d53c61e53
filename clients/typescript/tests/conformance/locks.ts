// The conformance suite's operations on locks.

import { DeadlockError, type Delivery } from '../../src/index.ts';
import type { Hold, Job, JobRun, Leader, Leadership, Lock, LockEvent, Session, Watch } from '../../src/index.ts';
import { barrier } from '../harness/waits.ts';
import type { Operations, Scope, Step } from './step.ts';

function terms({ wait_ms: timeout, shared, owner, max_hold_ms: maxHold }: Step, signal: AbortSignal) {
  return { timeout, shared, owner, maxHold, signal };
}

function job(scope: Scope, name: string, step: Step): Job {
  const periods = step.cron ? { cron: step.cron, timeZone: step.time_zone } : { every: step.every_ms };
  const { catch_up: catchUp, max_hold_ms: maxHold, start_with_next: startWithNext } = step;
  return scope.client.job(scope.prefixed(name), { ...periods, catchUp, maxHold, startWithNext });
}

async function victimsOfOppositeOrder(scope: Scope, step: Step): Promise<number> {
  const bothHold = barrier(2);
  let victims = 0;
  const nest = async (outer: string, inner: string): Promise<void> => {
    const stop = new AbortController();
    const takeInner = async (): Promise<void> => {
      stop.abort();
      await bothHold();
      try {
        await scope.client.withLock(scope.prefixed(inner), () => undefined);
      } catch (error) {
        if (!(error instanceof DeadlockError)) throw error;
        victims++;
      }
    };
    if (step.every_ms) await job(scope, outer, step).run(takeInner, { signal: stop.signal });
    else await scope.client.withLock(scope.prefixed(outer), takeInner);
  };
  const [one, other] = step.names;
  await Promise.all([nest(one, other), nest(other, one)]);
  return victims;
}

export const locks: Operations = {
  async session(scope, step, signal) {
    scope.keep(step.as, await scope.client.session({ ttl: step.ttl_ms, priority: step.priority, signal }));
  },
  close: (scope, { on }) => scope.get<Pick<Session, 'close'>>(on).close(),
  async lock(scope, step, signal) {
    scope.keep(step.as, await scope.get<Session>(step.on).lock(scope.prefixed(step.name), terms(step, signal)));
  },
  async lock_many(scope, step, signal) {
    const names = step.names.map((name) => scope.prefixed(name));
    const held = await scope.get<Session>(step.on).lockAll(names, terms(step, signal));
    held.forEach((lock, at) => scope.keep(step.names[at], lock));
  },
  async client_lock(scope, step, signal) {
    scope.keep(step.as, await scope.client.lock(scope.prefixed(step.name), { ...terms(step, signal), owner: '' }));
  },
  async semaphore(scope, step, signal) {
    const options = { ...terms(step, signal), permits: step.permits };
    scope.keep(step.as, await scope.get<Session>(step.on).semaphore(scope.prefixed(step.name), step.size, options));
  },
  resize: (scope, { name, size }) => scope.client.resizeSemaphore(scope.prefixed(name), size),
  async barrier(scope, { on, name, size }, signal) {
    await scope.get<Session>(on).barrier(scope.prefixed(name), size, { signal });
  },
  async end_session_of(scope, { on }) {
    await scope.client.closeSession(scope.get<Hold>(on).sessionId, { now: true });
  },
  opposite_order: victimsOfOppositeOrder,

  upgrade: (scope, step, signal) => scope.get<Lock>(step.on).upgrade({ timeout: step.wait_ms, signal }),
  downgrade: (scope, { on }) => scope.get<Lock>(on).downgrade(),
  renew: (scope, { on }) => scope.get<Lock>(on).renew(),
  release: (scope, { on }) => scope.get<Hold>(on).release(),
  is_held(scope, { on }) {
    const held = scope.get<Hold | Delivery>(on);
    return 'isLeased' in held ? held.isLeased : held.isHeld;
  },
  validate: (scope, { on }) => scope.client.validate(scope.get<Hold>(on).name, scope.get<Hold>(on).token),
  tokens_grow(scope, { names }) {
    const tokens = names.map((name) => scope.get<Hold>(name).token);
    return tokens.every((token, at) => token > (tokens[at - 1] ?? 0n));
  },
  async get_lock(scope, { name }) {
    const { holders, waiterCount } = await scope.client.getLock(scope.prefixed(name));
    return { holders: holders.length, waiters: waiterCount };
  },

  async due(scope, step, signal) {
    const run = await job(scope, step.name, step).due({ signal });
    scope.keep(step.as, run);
    return run !== null;
  },
  async next_run(scope, step, signal) {
    scope.keep(step.as, await job(scope, step.name, step).next({ signal }));
  },
  complete: (scope, { on }) => scope.get<JobRun>(on).complete(),
  periods_apart(scope, { names: [early, late], every_ms }) {
    return (scope.get<JobRun>(late).start.getTime() - scope.get<JobRun>(early).start.getTime()) / every_ms;
  },

  async lead(scope, step, signal) {
    const session = scope.get<Session>(step.on);
    scope.keep(step.as, await session.campaign(scope.prefixed(step.name), { value: step.value, signal }));
  },
  proclaim: (scope, { on, value }) => scope.get<Leadership>(on).proclaim(value),
  observe: (scope, step) => scope.keep(step.as, scope.client.observe(scope.prefixed(step.name))),
  async next_leader(scope, { on }, signal) {
    const { done, value } = await scope.get<Watch<Leader | null>>(on).next({ signal });
    return done ? 'the end of the watch' : value?.value.toString();
  },
  watch: (scope, step) => scope.keep(step.as, scope.client.watch(scope.prefixed(step.name))),
  async next_change(scope, { on }, signal) {
    for (;;) {
      const { value } = await scope.get<Watch<LockEvent>>(on).next({ signal });
      if (!value || 'token' in value) return value?.kind;
    }
  },
};
