// The conformance suite's operations on the cache.

import type { Cache, Entry } from '../../src/index.ts';
import type { Operations, Scope } from './step.ts';

const namespace = (scope: Scope): Cache => scope.shared('the cache', () => scope.client.cache(scope.name));

export const cache: Operations = {
  create_namespace: (scope) => namespace(scope).create(),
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
      signal,
    });
    return written;
  },
  delete: async (scope, { key }) => (await namespace(scope).delete(key)).written,
  async increment(scope, { key, by, ttl_if_new_ms: ttlIfNew }, signal) {
    return Number(await namespace(scope).increment(key, { by, ttlIfNew, signal }));
  },
};
