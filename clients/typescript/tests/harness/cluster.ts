// Real nodes for the tests: the programs in LOCKSTEP_BIN.

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import { join } from 'node:path';
import { after } from 'node:test';
import { DevNode } from '../../src/testing.ts';
import { Program } from './program.ts';

process.env.LOCKSTEP_BIN ??= join(process.env.CARGO_TARGET_DIR ?? join(homedir(), '.cache/lockstep/target'), 'checked');
process.env.LOCKSTEP_NODE_BIN ??= join(process.env.LOCKSTEP_BIN, 'lockstep-node');

export const NODES = 3;

/** One node, until the tests of the calling file have ended. */
export async function sharedNode(): Promise<DevNode> {
  const node = await DevNode.start();
  after(() => node.close());
  return node;
}

interface Description {
  endpoints: string[];
  /** The environment of each user. */
  users?: Record<string, Record<string, string>>;
}

/** Three nodes that a test may break. The Python client's test programs run them. */
export class Cluster implements AsyncDisposable {
  readonly description: Description;
  readonly #program: Program;
  readonly #directory: string;

  private constructor(program: Program, directory: string, description: Description) {
    this.#program = program;
    this.#directory = directory;
    this.description = description;
  }

  static start(): Promise<Cluster> {
    return Cluster.#run('cluster.py', [String(NODES)]);
  }

  /** With TLS and these users, each written as `NAME=RULE,RULE`. */
  static secure(...users: string[]): Promise<Cluster> {
    return Cluster.#run('deployment.py', users);
  }

  static async #run(script: string, args: string[]): Promise<Cluster> {
    const directory = mkdtempSync(join(tmpdir(), 'lockstep-typescript-'));
    const program = new Program('python3', [
      join(import.meta.dirname, '../../../python/tests', script),
      directory,
      ...args,
    ]);
    return new Cluster(program, directory, JSON.parse(await program.line()) as Description);
  }

  /** `kill N`, `start N`, `pause N`, `resume N` or `wait_ready`. */
  async command(line: string): Promise<void> {
    this.#program.tell(line);
    assert.equal(await this.#program.line(), 'ok');
  }

  /** Fails if a node has panicked, and then keeps the logs. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#program.child.stdin.end();
    const { status, stderr } = await this.#program.ending();
    assert.equal(status, 0, stderr);
    rmSync(this.#directory, { recursive: true });
  }
}
