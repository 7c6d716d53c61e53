// ioredis, with one connection to each node. Calls take them in turn, as behind a Service.

import { Redis } from 'ioredis';

export function connect(addresses) {
  const nodes = addresses.map((address) => new Redis(`redis://${address}`, { enableAutoPipelining: true }));
  let calls = 0;
  const next = () => nodes[calls++ % nodes.length];
  return {
    get: (key) => next().getBuffer(key),
    put: (key, value) => next().set(key, value),
    close: () => Promise.all(nodes.map((node) => node.quit())),
  };
}
