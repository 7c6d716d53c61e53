// Three real nodes, which tests may kill. None outlives its test file.

import { execFile, spawn } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { closeSync, existsSync, mkdtempSync, openSync, rmSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { createServer } from 'node:net';
import { homedir, tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';

const BIN = process.env.LOCKSTEP_BIN ?? join(homedir(), '.cache/lockstep/target/release');
const NODE = join(BIN, 'lockstep-node');
const CTL = join(BIN, 'lockstepctl');
/** Why there can be no nodes, if so. */
export const skip = !existsSync(NODE) || !existsSync(CTL) ? `no programs in ${BIN}: make build` : false;
/** How long a cluster may take to be founded, on a machine that has other things to do. */
export const START_MS = 60_000;

export async function until(holds, what) {
  for (const end = Date.now() + START_MS; Date.now() < end; await pause(100)) {
    const found = await holds();
    if (found) return found;
  }
  throw new Error(`not in time: ${what}`);
}

/** Ports that no outgoing connection gets, so that a node finds its own again; nothing if one is taken. */
async function freePorts(count) {
  const first = randomInt(8_192, 10_240 - count); // the Rust harness has those above
  const ports = Array.from({ length: count }, (_, place) => first + place);
  const servers = ports.map((port) => createServer().listen(port, '127.0.0.1'));
  const tried = await Promise.allSettled(servers.map((server) => once(server, 'listening')));
  await Promise.all(servers.map((server) => new Promise((closed) => server.close(closed))));
  return tried.every(({ status }) => status === 'fulfilled') && ports;
}

const isReady = ({ url }) =>
  new Promise((answered) => {
    const { get } = url.startsWith('https') ? https : http;
    get(`${url}readyz`, { rejectUnauthorized: false }, (response) => answered(response.resume().statusCode === 200)).on('error', () => answered(false));
  });

export class Cluster {
  dir = mkdtempSync(join(tmpdir(), 'lockstep-console-'));
  nodes = [];
  /** The environment of `lockstepctl`. */
  client = {};

  /** Founds the cluster. `settings` gives more of the environment for a node's name and a spare port. */
  async found(settings = () => ({})) {
    const addresses = (await until(() => freePorts(10), 'free ports')).map((port) => `127.0.0.1:${port}`);
    this.nodes = ['node-1', 'node-2', 'node-3'].map((name, at) => {
      const env = {
        LOCKSTEP_NAME: name,
        LOCKSTEP_DATA_DIR: join(this.dir, name),
        LOCKSTEP_CLIENT_LISTEN: addresses[at],
        LOCKSTEP_PEER_LISTEN: addresses[3 + at],
        LOCKSTEP_HTTP_LISTEN: addresses[6 + at],
        LOCKSTEP_INITIAL_NODES: addresses.slice(3, 6).join(),
        ...settings(name, Number(addresses[9].split(':')[1])),
      };
      return { name, env, url: `${env.LOCKSTEP_TLS_DIR ? 'https' : 'http'}://${env.LOCKSTEP_HTTP_LISTEN}/` };
    });
    this.client.LOCKSTEP_ENDPOINTS = addresses[0];
    for (const at of this.nodes.keys()) this.start(at);
    for (const node of this.nodes) await until(() => isReady(node), `${node.name} is ready`);
  }

  start(at) {
    const node = this.nodes[at];
    const log = openSync(join(this.dir, `${node.name}.log`), 'a');
    node.process = spawn(NODE, ['serve'], { stdio: ['ignore', 'ignore', log], env: { ...process.env, ...node.env } });
    node.ended = once(node.process, 'exit');
    closeSync(log);
  }

  async kill(at) {
    this.nodes[at].process.kill('SIGKILL');
    await this.nodes[at].ended;
  }

  /** Runs `lockstepctl` in the cluster's directory. */
  ctl = (...args) => promisify(execFile)(CTL, args, { cwd: this.dir, env: { ...process.env, ...this.client } });

  async stop() {
    for (const at of this.nodes.keys()) await this.kill(at);
    rmSync(this.dir, { recursive: true, force: true });
  }
}
