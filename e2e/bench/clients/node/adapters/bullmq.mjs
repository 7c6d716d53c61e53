// BullMQ on Redis's primary. It cannot wait for the replicas, so a job counts as stored once the primary has synced it.

import { Queue, Worker } from 'bullmq';

// Lockstep keeps no finished messages either.
const OPTIONS = { removeOnComplete: true };
// A worker fills its slots one round trip at a time before it starts a job, so several small ones beat a large one.
const WORKERS = 8;

function fail(error) {
  console.error(error);
  process.exit(1);
}

export function connect([address]) {
  const [host, port] = address.split(':');
  const connection = { host, port: Number(port), enableAutoPipelining: true };
  const queue = new Queue('bench', { connection }).on('error', fail);
  let workers = [];
  return {
    publish: (body) => queue.add('job', body.toString(), OPTIONS),
    consume(prefetch, handle) {
      workers = Array.from({ length: WORKERS }, () =>
        new Worker('bench', async () => handle(), { connection, concurrency: prefetch / WORKERS })
          .on('error', fail)
          .on('failed', (_, error) => fail(error)),
      );
    },
    close: () => Promise.all([queue, ...workers].map((it) => it.close())),
  };
}
