// As much of a Kubernetes API server as `kubectl lockstep console` needs: one SyncCluster, its pods, and port-forwarding.

import { once } from 'node:events';
import { createServer } from 'node:http';
import { connect } from 'node:net';

import { WebSocketServer } from 'ws';

const NAMESPACE = 'apps';
const CLUSTER = 'demo';
/** The channels of a forwarded port. Each message begins with its channel's number. */
const [DATA, ERRORS] = [0, 1];

const pod = (name) => ({
  metadata: { name, namespace: NAMESPACE },
  spec: { containers: [], volumes: [{ name: 'lockstep-tls' }] },
  status: { conditions: [{ type: 'Ready', status: 'True' }] },
});

function forward(socket, port, url) {
  const node = connect(url.port, url.hostname);
  for (const channel of [DATA, ERRORS]) socket.send(Buffer.from([channel, port & 0xff, port >> 8]));
  socket.on('message', (message) => node.write(message.subarray(1)));
  node.on('data', (data) => socket.send(Buffer.concat([Buffer.from([DATA]), data])));
  socket.on('close', () => node.destroy()).on('error', () => node.destroy());
  node.on('close', () => socket.close()).on('error', () => socket.close());
}

/** Each of the consoles at `urls` is a pod with TLS. A test can delete a pod, and sees which ports were `forwarded`. */
export async function startKubernetes(urls) {
  const pods = new Map(urls.map((url, at) => [`${CLUSTER}-${at}`, new URL(url)]));
  const forwarded = [];
  const lists = {
    [`/apis/lockstep.dev/v1alpha1/namespaces/${NAMESPACE}/syncclusters`]: () => [{ metadata: { name: CLUSTER } }],
    [`/api/v1/namespaces/${NAMESPACE}/pods`]: () => [...pods.keys()].map(pod),
  };
  const server = createServer((request, response) => {
    const items = lists[request.url.split('?')[0]]?.();
    response.writeHead(items ? 200 : 404, { 'content-type': 'application/json' }).end(JSON.stringify({ metadata: {}, items }));
  });
  const sockets = new WebSocketServer({ server, handleProtocols: () => 'v4.channel.k8s.io' });
  sockets.on('connection', (socket, request) => {
    const [, name, port] = /\/pods\/(.*)\/portforward\?.*ports=(\d+)/.exec(request.url);
    if (!pods.has(name)) return socket.close();
    forwarded.push(`${name}:${port}`);
    forward(Object.assign(socket, { pod: name }), Number(port), pods.get(name));
  });
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  return {
    forwarded,
    deletePod(name) {
      pods.delete(name);
      for (const socket of sockets.clients) if (socket.pod === name) socket.terminate();
    },
    kubeconfig: JSON.stringify({
      'current-context': 'test',
      contexts: [{ name: 'test', context: { cluster: 'test', user: 'test', namespace: NAMESPACE } }],
      clusters: [{ name: 'test', cluster: { server: `http://127.0.0.1:${server.address().port}` } }],
      users: [{ name: 'test', user: {} }],
    }),
  };
}
