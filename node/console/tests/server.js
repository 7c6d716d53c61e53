// Stands in for a node: the pages as it serves them, and answers from a fixture.

import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { extname, normalize } from 'node:path';

import { GET_STATUS, NOW, Refused } from './fixtures.js';

const PAGES = new URL('../pages/', import.meta.url);
const KINDS = { '.html': 'text/html; charset=utf-8', '.css': 'text/css', '.js': 'text/javascript', '.svg': 'image/svg+xml' };
/** As in node/src/frontend/http/gateway/host_check.rs. */
const HEADERS = {
  'content-security-policy': "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; object-src 'none'",
  'x-content-type-options': 'nosniff',
  date: new Date(NOW).toUTCString(),
};

async function body(request) {
  const parts = [];
  for await (const part of request) parts.push(part);
  return Buffer.concat(parts).toString() || '{}';
}

function answer(fixture, name, message) {
  const found = fixture instanceof Refused ? fixture : fixture[name];
  return typeof found === 'function' ? found(message) : (found ?? new Refused(501, 'unimplemented', 'NOT_OFFERED', name));
}

/** The status, and then the fields that have changed. */
function stream(state, status, response) {
  let last;
  const send = (name, data) => response.write(`event: ${name}\ndata: ${JSON.stringify(data)}\n\n`);
  const tell = () => {
    const next = status();
    if (next instanceof Refused) send('refused', next.answer);
    else send(last ? 'patch' : 'status', Object.fromEntries(Object.entries(next).filter(([name, value]) => value !== last?.[name])));
    last = next;
  };
  const ticks = setInterval(tell, 1_000);
  state.viewers += 1;
  response.writeHead(200, { ...HEADERS, 'content-type': 'text/event-stream' }).on('close', () => {
    clearInterval(ticks);
    state.viewers -= 1;
  });
  tell();
}

async function call(state, name, request, response) {
  state.calls.push(name);
  const message = JSON.parse(await body(request));
  const token = name === 'login' ? message.token : request.headers.cookie?.replace('token=', '');
  const ask = (what) => answer(typeof state.fixture === 'function' ? state.fixture(token) : state.fixture, what, message);
  if (name === 'events' && !state.fixture.events) return stream(state, () => ask(GET_STATUS), response);
  const found = ask(name);
  const refused = found instanceof Refused;
  if (!refused && ['login', 'logout'].includes(name)) response.setHeader('set-cookie', `token=${message.token ?? ''}; HttpOnly; SameSite=Strict`);
  response.writeHead(refused ? found.status : 200, { ...HEADERS, 'content-type': 'application/json' });
  response.end(JSON.stringify(refused ? found.answer : found));
}

/** A server whose `fixture` can be changed. It lists its `calls`, and counts the `viewers` of its events. */
export async function start(fixture) {
  const state = { fixture, calls: [], viewers: 0 };
  const server = createServer(async (request, response) => {
    const { pathname } = new URL(request.url, 'http://host');
    // A page that closes breaks its calls off.
    if (pathname.startsWith('/api/')) return call(state, pathname.slice(5), request, response).catch(() => response.destroy());
    const path = pathname === '/' ? 'index.html' : normalize(pathname).replace(/^\/console\//, '');
    try {
      const file = await readFile(new URL(path, PAGES));
      response.writeHead(200, { ...HEADERS, 'content-type': KINDS[extname(path)] ?? 'text/plain' }).end(file);
    } catch {
      response.writeHead(404, HEADERS).end();
    }
  });
  await new Promise((listening) => server.listen(0, '127.0.0.1', listening));
  state.url = `http://127.0.0.1:${server.address().port}/`;
  state.stop = () => {
    server.closeAllConnections();
    return new Promise((closed) => server.close(closed));
  };
  return state;
}
