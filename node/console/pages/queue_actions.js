// A queue's settings, and what can be done with it.

import { unlessProtected } from './act.js';
import { Fault, createNew, creation, queues } from './calls.js';
import { operand, quoted } from './health.js';
import { publishing } from './publish.js';
import { to } from './route.js';
import { BYTES, DURATION, NAME, NUMBER, SWITCH, choice, settingsForm } from './settings.js';
import { count, several } from './words.js';

const OVERFLOW = choice([
  ['OVERFLOW_REJECT', 'reject new messages', 'reject'],
  ['OVERFLOW_DROP_OLDEST', 'drop the oldest', 'drop-oldest'],
]);

/** Stands for no limit, as in the queues of SQS clients. */
const UNLIMITED = String(2 ** 32 - 1);
const orUnlimited = (write) => (value) => (String(value) === UNLIMITED ? 'unlimited' : write(value));
const DELIVERIES = {
  show: orUnlimited(NUMBER.show),
  edit: orUnlimited(NUMBER.edit),
  option: orUnlimited(String),
  read: (text, label) => (text.trim() === 'unlimited' ? UNLIMITED : NUMBER.read(text, label)),
};

export const QUEUE_SETTINGS = [
  { name: 'partitions', label: 'Partitions', type: NUMBER, flag: 'partitions', hint: 'default', fixed: true },
  { name: 'visibilityMs', label: 'Visibility timeout', type: DURATION, flag: 'visibility', hint: 'default; e.g. 30s or 5m' },
  { name: 'maxDeliveries', label: 'Max deliveries', type: DELIVERIES, flag: 'max-deliveries', hint: 'default; a number or unlimited' },
  { name: 'minBackoffMs', label: 'Min backoff', type: DURATION, flag: 'min-backoff', hint: 'default; workers begin with 1s', unset: 'default' },
  { name: 'maxBackoffMs', label: 'Max backoff', type: DURATION, flag: 'max-backoff', hint: 'default; workers go up to 1m', unset: 'default' },
  { name: 'attemptTimeoutMs', label: 'Attempt timeout', type: DURATION, flag: 'attempt-timeout', hint: 'no limit' },
  { name: 'deadLetterQueue', label: 'Dead-letter queue', type: NAME, flag: 'dead-letter-queue', hint: 'none', link: (queue) => to('queues', { queue }) },
  { name: 'maxLength', label: 'Max length per partition', type: NUMBER, flag: 'max-length', hint: 'no limit' },
  { name: 'maxBytes', label: 'Max size per partition', type: BYTES, flag: 'max-bytes', hint: 'no limit; e.g. 64Mi' },
  { name: 'overflow', label: 'When full', type: OVERFLOW, flag: 'overflow' },
  { name: 'maxMessageBytes', label: 'Max message size', type: BYTES, flag: 'max-message-bytes', hint: 'default; e.g. 256Ki' },
  { name: 'idWindowMs', label: 'Deduplication window', type: DURATION, flag: 'id-window', hint: '5m' },
  { name: 'maxInFlight', label: 'Max in flight per consumer', type: NUMBER, flag: 'max-in-flight', hint: '4096' },
  { name: 'retentionMs', label: 'Retention', type: DURATION, flag: 'retention', hint: 'no limit' },
  { name: 'deadLettersBlockKey', label: 'Dead letters block their key', type: SWITCH, flag: 'dead-letters-block-key' },
  { name: 'deletionProtection', label: 'Deletion protection', type: SWITCH, flag: 'deletion-protection' },
  { name: 'singleActiveConsumer', label: 'Single active consumer', type: SWITCH, flag: 'single-active-consumer' },
  { name: 'requireEncryption', label: 'Require encryption at rest', type: SWITCH, flag: 'require-encryption' },
];

export const queueCommand = (verb, name) => `lockstepctl queue ${verb} ${operand(name)}`;
const deleted = ({ messages }) => `${several(Number(messages), 'message')} deleted.`;

export function create() {
  const form = settingsForm(QUEUE_SETTINGS);
  return {
    label: 'Create queue',
    needs: ['queue', 'use'],
    title: 'Create a queue',
    fields: [{ name: 'name', label: 'Name', required: true, wide: true }, ...form.fields],
    line: (values) => values.name && queueCommand(`create${form.options(values)}`, values.name),
    run: (values) => createNew(queues, creation('queue', values.name), 'Queue', { name: values.name, settings: form.settings(values) }),
    next: ({ name }) => to('queues', { queue: name }),
  };
}

export function edit({ name, settings, revision }) {
  const form = settingsForm(QUEUE_SETTINGS, settings);
  return {
    label: 'Edit',
    needs: ['queue', 'admin', name],
    submit: 'Save',
    title: `Edit ${name}`,
    fields: form.fields,
    line: (values) => queueCommand(`update${form.options(values)}`, name),
    run: (values) => queues('UpdateQueue', { name, settings: form.settings(values), expectedRevision: revision }).then(() => 'Saved.'),
  };
}

export const publish = ({ name }) =>
  publishing(
    name,
    (verb) => queueCommand(verb, name),
    async (message) => {
      const [{ failure, stored }] = (await queues('Publish', { queue: name, messages: [message] })).results;
      if (failure) throw new Fault('', failure.reason, failure.message);
      return stored ? `Published to partition ${stored.partition}.` : 'An earlier try has published it. It is stored once.';
    },
  );

export const cancel = ({ name }) => ({
  label: 'Cancel delayed',
  needs: ['queue', 'publish', name],
  submit: 'Delete message',
  title: `Cancel a delayed message of ${name}`,
  destroys: true,
  fields: [{ name: 'id', label: 'Message id', required: true, wide: true }],
  line: ({ id }) => id && queueCommand(`cancel --id=${quoted(id)}`, name),
  run: async ({ id }) => {
    if (!(await queues('CancelDelayed', { queue: name, id })).cancelled) throw new Error('No delayed message has this id. It may be due already');
    return 'Cancelled.';
  },
});

export const pause = ({ name, settings, revision }) => ({
  label: settings.paused ? 'Resume' : 'Pause',
  needs: ['queue', 'admin', name],
  title: `${settings.paused ? 'Resume' : 'Pause'} ${name}`,
  words: settings.paused ? undefined : 'Nothing is delivered until you resume it. Publishing continues.',
  line: queueCommand(settings.paused ? 'resume' : 'pause', name),
  run: async () => void (await queues('UpdateQueue', { name, settings: { ...settings, paused: !settings.paused }, expectedRevision: revision })),
});

/** `received`: how many of the waiting messages are dead letters of other queues. */
export const purge = ({ name }, received) => ({
  label: 'Purge',
  needs: ['queue', 'admin', name],
  title: `Delete all waiting messages of ${name}`,
  words: `This cannot be undone. It also deletes ${received > 0 ? `the ${several(received, 'dead letter')}` : 'any dead letters'} that came here from other queues. Only messages in flight, and those that failed in this queue itself, stay.`,
  name,
  line: queueCommand('purge', name),
  run: () => queues('Purge', { queue: name }).then(deleted),
});

export function remove(queue) {
  const { name } = queue;
  return unlessProtected(queue, (option) => queueCommand(`update ${option}`, name), {
    label: 'Delete queue',
    needs: ['queue', 'admin', name],
    title: `Delete ${name} and all its messages`,
    words: 'This cannot be undone. Its consumers and producers get an error.',
    name,
    line: queueCommand('rm', name),
    run: () => queues('DeleteQueue', { name }).then(() => 'Deleted.'),
    next: () => to('queues'),
  });
}

export const redriveAll = (name) => ({
  label: 'Redrive all',
  needs: ['queue', 'redrive', name],
  title: `Redrive all dead letters of ${name}`,
  words: 'Each one in this queue goes to the tail of its source queue. One that blocks its key keeps its place.',
  line: queueCommand('redrive', name),
  run: async () => {
    const done = await queues('Redrive', { queue: name });
    const words = [`${several(Number(done.messages), 'message')} redriven.`];
    if (Number(done.moving) > 0) words.push(`Waiting for room in the source queue: ${count(done.moving)}.`);
    if (Number(done.skipped) > 0) words.push(`Skipped, because the source queue no longer exists: ${count(done.skipped)}.`);
    return words.join(' ');
  },
});

export const purgeDead = (name) => ({
  label: 'Delete all',
  needs: ['queue', 'admin', name],
  title: `Delete all dead letters of ${name}`,
  words: 'This cannot be undone. It includes those that came from other queues.',
  name,
  line: queueCommand('purge --dead', name),
  run: () => queues('PurgeDeadLetters', { queue: name }).then(deleted),
});

export const redriveOne = (queue, { partition, sequence, origin }) => ({
  label: 'Redrive',
  needs: ['queue', 'redrive', queue],
  title: `Redrive message ${partition}:${sequence}`,
  words: `It goes to the tail of ${origin?.queue ?? queue}${origin ? '' : ', or keeps its place if it blocks its key'}.`,
  line: queueCommand(`redrive --partition ${partition} --sequence ${sequence}`, queue),
  run: async () => ((await queues('RedriveDeadLetter', { queue, partition, sequence })).moving ? 'It moves as soon as the queue has room.' : 'Redriven.'),
});

export const removeOne = (queue, { partition, sequence }) => ({
  label: 'Delete',
  needs: ['queue', 'admin', queue],
  title: `Delete message ${partition}:${sequence} of ${queue}`,
  words: 'This cannot be undone.',
  destroys: true,
  line: queueCommand(`purge --dead --partition ${partition} --sequence ${sequence}`, queue),
  run: () => queues('DeleteDeadLetter', { queue, partition, sequence }).then(() => 'Deleted.'),
});
