// A throwaway node for the tests of an application, with any test runner.
//
// Invariant: the node ends with this process, however that ends: it stops when its standard input is closed.

import { type ChildProcessByStdio, spawn } from 'node:child_process';
import { once } from 'node:events';
import { type IncomingMessage, request } from 'node:http';
import type { Socket } from 'node:net';
import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { type Client, connect } from './client.ts';
import { InvalidArgumentError, LockstepError } from './errors.ts';

/** How long the node may take to start or to answer. It needs a second, unless the machine is very busy. */
const TIMEOUT_MS = 60_000;

type Child = ChildProcessByStdio<Writable, Readable, null>;
type Addresses = Record<'client' | 'http' | 'redis' | 'sqs', string>;

/** Runs `lockstep-node dev` on free ports, until it is closed. Its addresses are `HOST:PORT`. */
export class DevNode implements AsyncDisposable {
  /** Is closed with the node, and ignores the credentials that variables name. */
  readonly client: Client;
  /** What to give to `connect`. */
  readonly clientAddress: string;
  /** Of the gateway and the console. */
  readonly httpAddress: string;
  readonly redisAddress: string;
  readonly sqsAddress: string;
  readonly #child: Child;

  private constructor(child: Child, addresses: Addresses, client: Client) {
    this.#child = child;
    this.client = client;
    this.clientAddress = addresses.client;
    this.httpAddress = addresses.http;
    this.redisAddress = addresses.redis;
    this.sqsAddress = addresses.sqs;
  }

  /** Starts the program that `LOCKSTEP_NODE_BIN` names, or else the one in the `PATH`, and waits until it is ready. */
  static async start(): Promise<DevNode> {
    const program = process.env.LOCKSTEP_NODE_BIN || 'lockstep-node';
    // In a group of its own, so that after a Ctrl-C the clients can still close.
    const child = spawn(program, ['dev', '--fixture'], { stdio: ['pipe', 'pipe', 'inherit'], detached: true });
    await once(child, 'spawn').catch((cause: unknown) => {
      const remedy = "Build it with `make build` in Lockstep's repository, and name it in LOCKSTEP_NODE_BIN";
      throw new LockstepError(`cannot run ${program}. ${remedy}`, '', { cause });
    });
    try {
      const addresses = await readAddresses(program, child);
      const client = await connect({ endpoints: [addresses.client], authority: '', tokenFile: '' });
      // A test that forgets to close it must not hang.
      for (const part of [child, child.stdin as Socket, child.stdout as Socket]) part.unref();
      return new DevNode(child, addresses, client);
    } catch (error) {
      await stop(child);
      throw error;
    }
  }

  /** Makes the sessions run out that hold a lock, a semaphore, an election or a job. Gives their number. */
  expireLock(name: string): Promise<number> {
    return this.#expire({ lock: name });
  }

  /** Makes the session of this `id` run out. Gives 1, or 0 if it was over. */
  async expireSession(id: string): Promise<number> {
    if (!/^[\da-f]{1,16}$/.test(id)) throw new InvalidArgumentError(`"${id}" is not the id of a session`);
    return this.#expire({ session: BigInt(`0x${id}`).toString() });
  }

  /** Makes the leases of a queue's delivered, unsettled messages run out. Gives their number. */
  expireLeases(queue: string): Promise<number> {
    return this.#expire({ queue });
  }

  /** Stops the node, which deletes its data. */
  async close(): Promise<void> {
    await this.client.close();
    await stop(this.#child);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #expire(target: Record<string, string>): Promise<number> {
    // Not `fetch`, which tests often replace. An agent of its own takes no proxy from the environment.
    const sent = request(`http://${this.httpAddress}/dev/expire`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      agent: false,
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    const [response] = (await once(sent.end(JSON.stringify(target)), 'response')) as [IncomingMessage];
    const body = (await text(response)).trim();
    if (response.statusCode === 200) return (JSON.parse(body) as { expired: number }).expired;
    throw response.statusCode === 400 ? new InvalidArgumentError(body) : new LockstepError(body);
  }
}

async function readAddresses(program: string, child: Child): Promise<Addresses> {
  for await (const line of createInterface({ input: child.stdout, signal: AbortSignal.timeout(TIMEOUT_MS) })) {
    if (line.startsWith('{')) return JSON.parse(line) as Addresses;
  }
  throw new LockstepError(`\`${program} dev\` did not get ready: see what it wrote to standard error`);
}

async function stop(child: Child): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return;
  child.ref();
  child.kill();
  await once(child, 'exit');
}
