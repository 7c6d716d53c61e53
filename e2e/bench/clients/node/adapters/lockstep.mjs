// Lockstep's TypeScript client, with its defaults.

import * as lockstep from 'lockstep-client';

export async function connect(endpoints) {
  const client = await lockstep.connect({ endpoints });
  const [cache, queue] = [client.cache('bench'), client.queue('bench')];
  await Promise.all([cache.declare(), queue.declare()]);
  const producer = queue.producer();
  const stop = new AbortController();
  let working;
  return {
    get: async (key) => (await cache.get(key))?.value,
    put: (key, value) => cache.put(key, value),
    publish: (body) => producer.publish(body),
    consume(concurrency, handle) {
      working = queue.work(handle, { concurrency, signal: stop.signal });
    },
    async close() {
      stop.abort();
      await working;
      await client.close();
    },
  };
}
