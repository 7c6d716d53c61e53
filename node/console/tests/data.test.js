// What the pages compute of the node's answers.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { perSecond, remember } from '../pages/history.js';
import { patched } from '../pages/status.js';
import { dump, indented, valueFields, valueOf } from '../pages/value.js';
import { html } from '../pages/view.js';
import { asText, duration, fromHex, parseDuration, parseSize, size } from '../pages/words.js';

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

test('only UTF-8 without control characters is text, and a cut may split a character', () => {
  const of = (digits, isCut) => asText(fromHex(digits), isCut);
  assert.deepEqual([of('61c3a9 0a'), of('efbbbf61'), of('61c3', true)], ['aé\n', '\ufeffa', 'a']);
  assert.deepEqual([of('61c3'), of('6100'), of('1b5b324a')], [undefined, undefined, undefined]);
  assert.throws(() => fromHex('abc'));
  assert.equal(dump(fromHex('00417f')), `0000  ${'00 41 7f'.padEnd(47)}  .A.`);
});

test('indenting JSON changes no token', () => {
  assert.equal(indented('{"a,{":[9007199254740993,1.0],"b\\"":{}}'), '{\n  "a,{": [\n    9007199254740993,\n    1.0\n  ],\n  "b\\"": {}\n}');
  assert.deepEqual(['{"a":', '7'].map(indented), [undefined, undefined]);
  assert.ok(indented(`${'['.repeat(2_000)}${']'.repeat(2_000)}`).length < 200_000);
});

test('a duration is read back as it was written', () => {
  assert.deepEqual(['1500ms', '120s', ' 2 d', ''].map((words) => parseDuration(words, 'TTL')), ['1500', '120000', '172800000', '0']);
  assert.deepEqual(['1500', '120000', '172800000'].map(duration), ['1500ms', '2m', '48h']);
  for (const words of ['5', '-1s', '1.5h']) assert.throws(() => parseDuration(words, 'TTL'), /TTL must be/);
});

test('a size is read back as it was written', () => {
  assert.deepEqual(['1500', '64Mi', ' 2 GiB', ''].map((words) => parseSize(words, 'Size')), ['1500', '67108864', '2147483648', '0']);
  assert.deepEqual(['1500', '67108864', 1_049_600, '0'].map(size), ['1500', '64Mi', '1025Ki', '0']);
  for (const words of ['1G', '1MB', '-1', '1.5Gi']) assert.throws(() => parseSize(words, 'Size'), /Size must be/);
});

test('joiners and CR are spelt out only where they could hide', () => {
  const shown = (text) => html`<p>${text}</p>`.props.children;
  for (const text of ['می\u200cخواهم', '👩🏽\u200d💻', '❤\ufe0f\u200d🔥', 'a\r\nb']) assert.equal(shown(text), text);
  assert.deepEqual(['ad\u200dmin', 'a\rb', '👩\u200d'].map(shown), ['ad\\u{200d}min', 'a\\u{d}b', '👩\\u{200d}']);
});

test('switching the encoding of a value keeps its bytes, or is refused', () => {
  const switched = (digits, ...encodings) => {
    const fields = valueFields('Value', fromHex(digits));
    const first = Object.fromEntries(fields.map(({ name, value }) => [name, value]));
    return valueOf(encodings.reduce((values, encoding) => ({ ...values, ...fields[1].convert(values, encoding), encoding }), first));
  };
  for (const digits of ['', '3132', '610d0a62', '610a62', 'efbbbf61']) {
    for (const steps of [[], ['hex'], ['hex', 'text']]) assert.deepEqual(switched(digits, ...steps), fromHex(digits));
  }
  for (const digits of ['00ff', '610d62', '0d0a0a']) assert.throws(() => switched(digits, 'text'), /only be edited as hex/);
});
