// Holds a lock with a short TTL, and blocks its event loop until a line arrives. Then it says at once what it knows.

import { readSync } from 'node:fs';
import { connect } from '../../src/index.ts';

const [address, name = '', ttl] = process.argv.slice(2);
await using client = await connect(address);
const session = await client.session({ ttl: Number(ttl) });
const lock = await session.lock(name);
console.log(lock.signal.aborted);
readSync(0, Buffer.alloc(1));
console.log((lock.signal.reason as Error | undefined)?.name, lock.isHeld, session.isAlive);
