// Three real nodes, which tests may kill, from the launcher of the Python client's tests. None outlives its test file.

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

const LAUNCHER = fileURLToPath(new URL('../../../clients/python/tests/cluster.py', import.meta.url));
const BIN = process.env.LOCKSTEP_BIN ?? join(process.env.CARGO_TARGET_DIR ?? join(homedir(), '.cache/lockstep/target'), 'checked');
const NODE = join(BIN, 'lockstep-node');
const CTL = join(BIN, 'lockstepctl');
export const PLUGIN = join(BIN, 'kubectl-lockstep');
/** Why there can be no nodes, if so. */
export const skip = !existsSync(NODE) || !existsSync(CTL) ? `no programs in ${BIN}: make build ASSERTIONS=1` : false;
/** How long a cluster may take to be founded, on a machine that has other things to do. */
export const START_MS = 60_000;

export async function until(holds, what) {
  for (const end = Date.now() + START_MS; Date.now() < end; await pause(100)) {
    const found = await holds();
    if (found) return found;
  }
  throw new Error(`not in time: ${what}`);
}

export class Cluster {
  dir = mkdtempSync(join(tmpdir(), 'lockstep-console-'));
  nodes = [];
  /** The environment of `lockstepctl`. */
  client = {};
  #commands;
  #answers;
  /** Resolves when the launcher has ended: with why, if it failed. */
  #failure;

  /** Founds the cluster. In a value of `settings`, `{name}` stands for the node's name. */
  async found(settings = {}, { frontEnds = false } = {}) {
    const pairs = Object.entries(settings).map((pair) => pair.join('='));
    const launcher = spawn('python3', [LAUNCHER, ...(frontEnds ? ['--front-ends'] : []), this.dir, '3', ...pairs]);
    await once(launcher, 'spawn');
    // A write fails only if the launcher has ended, which the missing answer reports.
    this.#commands = launcher.stdin.on('error', () => {});
    this.#answers = createInterface(launcher.stdout)[Symbol.asyncIterator]();
    this.#failure = Promise.all([once(launcher, 'exit'), text(launcher.stderr)]).then(
      ([[code, signal], stderr]) => code !== 0 && new Error(`the launcher ended with ${code ?? signal}: ${stderr}`),
    );
    const { endpoints, http, redis, pids } = JSON.parse(await this.#answer());
    const scheme = settings.TLS_DIR ? 'https' : 'http';
    this.nodes = http.map((address, at) => ({ url: `${scheme}://${address}/`, redis: redis[at], firstPid: pids[at] }));
    this.client.LOCKSTEP_ENDPOINTS = endpoints[0];
  }

  async #answer() {
    const { done, value } = await this.#answers.next();
    if (done) throw (await this.#failure) || new Error('the cluster is stopped');
    return value;
  }

  #do(command) {
    this.#commands.write(`${command}\n`);
    return this.#answer();
  }

  start = (at) => this.#do(`start ${at}`);

  kill = (at) => this.#do(`kill ${at}`);

  /** Runs `lockstepctl` in the cluster's directory. */
  ctl = (...args) => promisify(execFile)(CTL, args, { cwd: this.dir, env: { ...process.env, ...this.client } });

  /** Ends the nodes. If one has panicked, it fails and keeps their logs. */
  async stop() {
    this.#commands?.end();
    const failure = await this.#failure;
    if (failure) throw failure;
    rmSync(this.dir, { recursive: true, force: true });
  }
}
