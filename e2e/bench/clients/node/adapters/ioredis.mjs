// ioredis. Calls take the nodes in turn, as behind a Service.
//
// Automatic pipelining doubles the rate of concurrent calls, but slows a lone one down. So each node has both kinds of
// connection.

import { Redis } from 'ioredis';

export function connect(addresses) {
  const [plain, pipelined] = [false, true].map((enableAutoPipelining) =>
    addresses.map((address) => new Redis(`redis://${address}`, { enableAutoPipelining })),
  );
  let [begun, ended] = [0, 0];

  async function call(command) {
    const nodes = begun === ended ? plain : pipelined;
    const reply = await command(nodes[begun++ % nodes.length]);
    ended++;
    return reply;
  }

  return {
    get: (key) => call((node) => node.getBuffer(key)),
    put: (key, value) => call((node) => node.set(key, value)),
    close: () => Promise.all([...plain, ...pipelined].map((node) => node.quit())),
  };
}
