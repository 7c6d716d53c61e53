// A namespace's settings, and what can be done with it and its keys.

import { unlessProtected } from './act.js';
import { cache, createNew, creation } from './calls.js';
import { operand, quoted } from './health.js';
import { to } from './route.js';
import { BYTES, DURATION, SWITCH, choice, settingsForm } from './settings.js';
import { typedText, valueFields, valueOf } from './value.js';
import { asText, duration, fromBase64, hex, parseDuration, text, toBase64, toBytes } from './words.js';

export const WRITE_POLICY = choice([
  ['WRITE_POLICY_BACK', 'write-back', 'back'],
  ['WRITE_POLICY_BACK_LOCAL', 'write-back, acked before commit', 'back-local'],
  ['WRITE_POLICY_THROUGH', 'write-through', 'through'],
]);
const EVICTION = choice([
  ['EVICTION_NONE', 'reject writes', 'none'],
  ['EVICTION_LRU', 'evict (LRU)', 'lru'],
]);
/** A new namespace gets the cluster's policy unless one is chosen. */
const NEW_WRITE_POLICY = choice([['WRITE_POLICY_UNSPECIFIED', 'default'], ...WRITE_POLICY.options]);

const settings = (policy) => [
  { name: 'writePolicy', label: 'Write policy', type: policy, flag: 'write-policy' },
  { name: 'defaultTtlMs', label: 'Default TTL', type: DURATION, flag: 'default-ttl', zero: 'forever', hint: 'none; e.g. 10m or 7d' },
  { name: 'maxBytes', label: 'Max size per shard', type: BYTES, flag: 'max-bytes', hint: 'no limit; e.g. 64Mi' },
  { name: 'eviction', label: 'When full', type: EVICTION, flag: 'eviction' },
  { name: 'maxValueBytes', label: 'Max value size', type: BYTES, flag: 'max-value-bytes', hint: 'default; e.g. 256Ki' },
  { name: 'deletionProtection', label: 'Deletion protection', type: SWITCH, flag: 'deletion-protection' },
];
export const NAMESPACE_SETTINGS = settings(WRITE_POLICY);

export function createNamespace() {
  const form = settingsForm(settings(NEW_WRITE_POLICY));
  return {
    label: 'Create namespace',
    needs: ['cache', 'use'],
    title: 'Create a namespace',
    fields: [{ name: 'name', label: 'Name', required: true }, ...form.fields],
    line: (values) => values.name && `lockstepctl cache ns create${form.options(values)} ${operand(values.name)}`,
    run: (values) => createNew(cache, creation('cache', values.name), 'Namespace', { name: values.name, settings: form.settings(values) }),
    next: ({ name }) => to('cache', { namespace: name }),
  };
}

export function editNamespace({ name, settings: present, revision }) {
  const form = settingsForm(NAMESPACE_SETTINGS, present);
  return {
    label: 'Edit namespace',
    needs: ['cache', 'admin', name],
    submit: 'Save',
    title: `Edit ${name}`,
    fields: form.fields,
    line: (values) => `lockstepctl cache ns update${form.options(values)} ${operand(name)}`,
    run: (values) => cache('UpdateNamespace', { name, settings: form.settings(values), expectedRevision: revision }).then(() => 'Saved.'),
  };
}

export function removeNamespace(namespace) {
  const { name } = namespace;
  return unlessProtected(namespace, (option) => `lockstepctl cache ns update ${option} ${operand(name)}`, {
    label: 'Delete namespace',
    needs: ['cache', 'admin', name],
    title: `Delete ${name} and all its keys`,
    words: 'This cannot be undone.',
    name,
    line: `lockstepctl cache ns rm ${operand(name)}`,
    run: () => cache('DeleteNamespace', { name }).then(() => 'Deleted.'),
    next: () => to('cache'),
  });
}

/** A key, in base64, as part of an address: as text if it is text. */
export function keyAddress(key) {
  const words = asText(fromBase64(key));
  return { key: words ?? '', hex: words === undefined ? hex(fromBase64(key)) : '' };
}

/** Nothing for a binary key, which `lockstepctl` cannot take. */
function command(verb, namespace, key, ...more) {
  const operands = [namespace, asText(fromBase64(key)), ...more];
  if (operands.includes(undefined)) return undefined;
  return `lockstepctl cache ${verb} ${operands.some((one) => one.startsWith('-')) ? '-- ' : ''}${operands.map(quoted).join(' ')}`;
}

/** An empty field is no TTL at all; zero would be taken for that. */
function ttl(words) {
  const milliseconds = parseDuration(words, 'The TTL');
  if (milliseconds === '0' && words.trim()) throw new Error('The TTL must be at least 1ms');
  return milliseconds === '0' ? undefined : { ttlMs: milliseconds };
}

export const addKey = (at) => ({
  label: 'Add key',
  needs: ['cache', 'use', at.namespace],
  title: `Add a key to ${at.namespace}`,
  fields: [{ name: 'key', label: 'Key', required: true, wide: true }, ...valueFields('Value'), { name: 'ttl', label: 'TTL', hint: 'the namespace’s default; e.g. 10m' }],
  line: (values) => {
    const lifetime = ttl(values.ttl);
    return values.key && command(`put --if-absent${lifetime ? ` --ttl ${duration(lifetime.ttlMs)}` : ''}`, at.namespace, toBytes(values.key), typedText(values));
  },
  run: async (values) => {
    const put = { namespace: at.namespace, key: toBytes(values.key), value: toBase64(valueOf(values)), lifetime: ttl(values.ttl), condition: { absent: true } };
    if (!(await cache('Put', put)).written) throw new Error('This key already exists');
    return 'Added.';
  },
  next: ({ key }) => to('cache', { ...at, key, hex: '' }),
});

const CHANGED = 'The key has changed or expired since you loaded it. Refresh, then try again';

/** Only over the version that was shown. */
export const editValue = ({ namespace, key }, { value, version }) => ({
  label: 'Edit value',
  needs: ['cache', 'use', namespace],
  submit: 'Save',
  title: `Edit ${text(key)}`,
  words: 'This overwrites the value, and keeps its TTL.',
  fields: valueFields('Value', fromBase64(value)),
  line: (values) => command('put', namespace, key, typedText(values)),
  run: async (values) => {
    if (!(await cache('Put', { namespace, key, value: toBase64(valueOf(values)), condition: { version } })).written) throw new Error(CHANGED);
    return 'Saved.';
  },
});

export const setTtl = ({ namespace, key }) => ({
  label: 'Set TTL',
  needs: ['cache', 'use', namespace],
  title: `Set the TTL of ${text(key)}`,
  words: 'It counts from now. Leave it empty to remove the TTL.',
  fields: [{ name: 'ttl', label: 'TTL', hint: 'none; e.g. 30s, 10m or 7d' }],
  line: (values) => command(`touch --ttl ${ttl(values.ttl) ? duration(ttl(values.ttl).ttlMs) : 'forever'}`, namespace, key),
  run: async (values) => {
    if (!(await cache('Touch', { namespace, key, lifetime: ttl(values.ttl) ?? { forever: true } })).touched) throw new Error('The key no longer exists');
    return 'Saved.';
  },
});

export const removeKey = ({ namespace, key }, next) => ({
  label: 'Delete key',
  needs: ['cache', 'use', namespace],
  title: `Delete ${text(key)}`,
  words: 'This cannot be undone.',
  destroys: true,
  line: command('del', namespace, key),
  run: async () => ((await cache('Delete', { namespace, key })).deleted ? 'Deleted.' : 'The key no longer exists.'),
  next: () => next,
});
