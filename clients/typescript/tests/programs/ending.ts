// Takes a lock, publishes without awaiting, and ends in the way that it is told.

import { connect } from '../../src/index.ts';

const [address, name = '', ending] = process.argv.slice(2);
const client = await connect(address);
const session = await client.session({ ttl: 120_000 });
const lock = await session.lock(name);
const producer = client.queue(name).producer();
for (let number = 0; number < 100; number++) void producer.publish(`message ${number}`);

// This one fails before its call returns.
if (ending === 'exit after a mistake') void producer.publish('', { priority: -1 });
if (ending?.startsWith('exit')) process.exit();
if (ending === 'close') {
  const { signal } = lock;
  const waits = Promise.allSettled([client.lock(name), client.observe(name)[Symbol.asyncIterator]().next()]);
  await client.close();
  await waits;
  console.log(signal.aborted);
}
