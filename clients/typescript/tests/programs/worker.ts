// A worker without a signal of its own. Its handler ends only after SIGTERM.

import { once } from 'node:events';
import { connect } from '../../src/index.ts';

const [address, name = ''] = process.argv.slice(2);
await using client = await connect(address);
await client.queue(name).work(
  async ({ data }) => {
    const told = once(process, 'SIGTERM');
    console.log(data.toString());
    await told;
  },
  { concurrency: 1 },
);
console.log('stopped');
