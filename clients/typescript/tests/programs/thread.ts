// A worker thread that holds one lock, and is busy with calls until it is terminated.

import { parentPort, workerData } from 'node:worker_threads';
import { connect } from '../../src/index.ts';

const [address, name] = workerData as [string, string];
const client = await connect(address);
const session = await client.session({ ttl: 120_000 });
const lock = await session.lock(name);
parentPort?.postMessage(lock.token);
while (!lock.signal.aborted) await Promise.all(Array.from({ length: 50 }, () => client.getLock(name)));
