// The conformance suite's operations on the cache.

import type { Cache, Entry, Fenced, Hold } from '../../src/index.ts';
import type { Operations, Scope, Step } from './step.ts';

const namespace = (scope: Scope): Cache => scope.shared('the cache', () => scope.client.cache(scope.name));
const fenced = (scope: Scope, { fence }: Step): Fenced => (fence ? { fence: scope.get<Hold>(fence) } : {});

export const cache: Operations = {
  create_namespace: (scope, step) => namespace(scope).create({ deletionProtection: step.deletion_protection }),
  delete_namespace: (scope) => namespace(scope).deleteNamespace(),
  async get(scope, step, signal) {
    const entry = await namespace(scope).get(step.key, { signal });
    scope.keep(step.as, entry);
    return entry?.value.toString();
  },
  async put(scope, step, signal) {
    const { written } = await namespace(scope).put(step.key, step.value, {
      ifAbsent: step.if_absent,
      ifPresent: step.if_present,
      ...(step.if_version && { ifVersion: scope.get<Entry>(step.if_version).version }),
      ttl: step.ttl_ms,
      ttlIfNew: step.ttl_if_new_ms,
      clearTtl: step.clear_ttl,
      ...fenced(scope, step),
      signal,
    });
    return written;
  },
  delete: async (scope, step) => (await namespace(scope).delete(step.key, fenced(scope, step))).written,
  async increment(scope, step, signal) {
    const options = { by: step.by, ttlIfNew: step.ttl_if_new_ms, ...fenced(scope, step), signal };
    return Number(await namespace(scope).increment(step.key, options));
  },
};
