// The conformance suite's operations on queues and topics.

import type { Consumer, Delivery, Producer, Queue, Topic } from '../../src/index.ts';
import type { Operations, Scope, Step } from './step.ts';

const queue = (scope: Scope): Queue => scope.client.queue(scope.name);
const topic = (scope: Scope): Topic => scope.client.topic(scope.name);
const subscriber = (scope: Scope, { name }: Step): Queue => scope.client.queue(scope.prefixed(name));
const producer = (scope: Scope): Producer => scope.shared('the producer', () => queue(scope).producer());

function create(queue: Queue, { max_bytes: maxBytes, max_deliveries: maxDeliveries, single_active }: Step) {
  return queue.create({ partitions: 1, maxBytes, maxDeliveries, singleActiveConsumer: single_active });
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
  nack: (scope, { on }) => scope.get<Delivery>(on).nack(),
  reject: (scope, { on }) => scope.get<Delivery>(on).reject(),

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
