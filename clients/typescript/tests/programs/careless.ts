// Lets go of a lock and of a message, and collects garbage until it was warned of both.

import { setImmediate } from 'node:timers/promises';
import { connect } from '../../src/index.ts';

const [address, name = ''] = process.argv.slice(2);
await using client = await connect(address);
await using consumer = client.queue(name).consumer();
await Promise.all([client.lock(name), consumer.receive()]).then(() => undefined);

const warnings: string[] = [];
process.on('warning', ({ message }) => warnings.push(message));
while (warnings.length < 2) await setImmediate(gc?.());
await using again = await consumer.receive();
console.log(JSON.stringify([warnings.sort(), (await client.getLock(name)).holderCount, again.attempts]));
