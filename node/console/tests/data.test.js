// What the pages compute of the node's answers.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { perSecond, remember } from '../pages/history.js';
import { patched } from '../pages/status.js';

test('a patch merges objects, replaces lists, removes nulls, and leaves the old status alone', () => {
  const before = Object.freeze({ kept: 1, gone: 2, list: [1, 2], inner: Object.freeze({ a: 1, b: 2 }) });
  assert.deepEqual(patched(before, { gone: null, list: [3], inner: { b: false } }), { kept: 1, list: [3], inner: { a: 1, b: false } });
});

test('a history keeps five minutes, a second apart', () => {
  const kept = [0, 2_000, 2_010, 301_000].map((at) => ({ at })).reduce(remember, []);
  assert.deepEqual(kept, [{ at: 2_000 }, { at: 301_000 }]);
});

test('a counter that falls or is unknown leaves a gap', () => {
  const samples = [10, 30, 4, null, 50, 50].map((value, place) => ({ at: place * 2_000, values: [value] }));
  assert.deepEqual(perSecond(samples).flatMap((one) => one.values), [10, null, null, null, 0]);
});
