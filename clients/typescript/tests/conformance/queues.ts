// The conformance suite's operations on queues, topics and schedules.

import type { Consumer, Delivery, Producer, Queue, Schedule, Topic } from '../../src/index.ts';
import type { Operations, Scope, Step } from './step.ts';

const queue = (scope: Scope): Queue => scope.client.queue(scope.name);
const topic = (scope: Scope): Topic => scope.client.topic(scope.name);
const schedule = (scope: Scope): Schedule => scope.client.schedule(scope.name);
const subscriber = (scope: Scope, { name }: Step): Queue => scope.client.queue(scope.prefixed(name));
const producer = (scope: Scope): Producer => scope.shared('the producer', () => queue(scope).producer());

function create(queue: Queue, step: Step): Promise<void> {
  return queue.create({
    partitions: 1,
    maxBytes: step.max_bytes,
    maxDeliveries: step.max_deliveries,
    singleActiveConsumer: step.single_active,
    minBackoff: step.min_backoff_ms,
    maxBackoff: step.max_backoff_ms,
    attemptTimeout: step.attempt_timeout_ms,
    deadLettersBlockKey: step.dead_letters_block_key,
    deletionProtection: step.deletion_protection,
  });
}

async function work(scope: Scope, { size, delay_ms: least = 0 }: Step, signal: AbortSignal): Promise<boolean> {
  const stop = new AbortController();
  const tries: number[] = [];
  const handler = (): void => {
    if (tries.push(performance.now()) <= size) throw new Error('as the case wants');
    stop.abort();
  };
  await queue(scope).work(handler, { concurrency: 1, signal: AbortSignal.any([signal, stop.signal]) });
  signal.throwIfAborted();
  return Math.max(...tries) - Math.min(...tries) >= least;
}

async function publish(producer: Producer, step: Step, signal: AbortSignal): Promise<void> {
  const { key, id, priority, headers, delay_ms: delay, values = [step.value] } = step;
  await Promise.all(values.map((value) => producer.publish(value, { key, id, priority, headers, delay, signal })));
}

export const queues: Operations = {
  create_queue: (scope, step) => create(queue(scope), step),
  publish: (scope, step, signal) => publish(producer(scope), step, signal),
  publish_all: (scope, step, signal) => publish(producer(scope), step, signal),
  async publish_and_close(scope, step, signal) {
    const once = async (): Promise<void> => {
      await using own = queue(scope).producer();
      await publish(own, step, signal);
    };
    await Promise.all(Array.from({ length: step.size }, once));
  },
  async depth(scope) {
    const { ready, delayed, inFlight, dead } = await queue(scope).depth();
    return { ready, delayed, in_flight: inFlight, dead };
  },
  consumer: (scope, step) => scope.keep(step.as, queue(scope).consumer({ concurrency: step.size })),
  drop: (scope, { on }) => scope.get<Consumer>(on).stop(),
  async receive(scope, step, signal) {
    const delivery = await scope.get<Consumer>(step.on).receive({ signal });
    scope.keep(step.as, delivery);
    return { value: delivery.data.toString(), attempts: delivery.attempts };
  },
  ack: (scope, { on }) => scope.get<Delivery>(on).ack(),
  nack: (scope, { on }) => scope.get<Delivery>(on).nack({ delay: 0 }),
  reject: (scope, { on }) => scope.get<Delivery>(on).reject(),
  follow_up: (scope, { on, name, value }) => scope.get<Delivery>(on).setFollowUp(scope.prefixed(name), value),
  work,
  deliverable: async (scope) => (await queue(scope).depth()).deliverable,
  redrive: async (scope) => void (await queue(scope).redrive()),
  cancel_delayed: (scope, { id = '' }) => queue(scope).cancelDelayed(id),
  delete_queue: (scope) => queue(scope).delete(),

  put_schedule(scope, { cron, time_zone: timeZone, value }) {
    return schedule(scope).put({ cron, timeZone, queue: scope.name, message: { data: value } });
  },
  async get_schedule(scope) {
    const { cron, timeZone, paused } = await schedule(scope).get();
    return { cron, time_zone: timeZone, paused };
  },
  pause_schedule: (scope) => schedule(scope).pause(),
  resume_schedule: (scope) => schedule(scope).resume(),
  delete_schedule: (scope) => schedule(scope).delete(),

  create_topic: (scope) => topic(scope).create(),
  delete_topic: (scope) => topic(scope).delete(),
  create_subscriber: (scope, step) => create(subscriber(scope, step), step),
  delete_subscriber: (scope, step) => subscriber(scope, step).delete(),
  subscribe: (scope, { name, headers }) => topic(scope).subscribe(scope.prefixed(name), { filter: headers }),
  unsubscribe: (scope, { name }) => topic(scope).unsubscribe(scope.prefixed(name)),
  async subscriptions(scope) {
    const all = await topic(scope).subscriptions();
    return Object.fromEntries(all.map(({ queue, filter }) => [queue.replace(scope.prefixed(''), ''), filter]));
  },
  async publish_to_topic(scope, step, signal) {
    await using own = topic(scope).producer();
    await publish(own, step, signal);
  },
  subscriber_depth: async (scope, step) => (await subscriber(scope, step).depth()).ready,
  async drain_subscriber(scope, step, signal) {
    const values: string[] = [];
    for await (const delivery of subscriber(scope, step).consumer({ concurrency: 1, signal })) {
      await delivery.ack();
      if (values.push(delivery.data.toString()) === step.size) break;
    }
    return values;
  },
};
