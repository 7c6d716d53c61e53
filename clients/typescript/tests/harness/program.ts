// A child process that a test talks to line by line.

import assert from 'node:assert/strict';
import { type ChildProcessWithoutNullStreams, spawn, type SpawnOptionsWithoutStdio } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';

export interface Ending {
  /** Its exit code, or the signal that has ended it. */
  status: number | string;
  /** The lines that were not read before. */
  lines: string[];
  stderr: string;
}

export class Program implements Disposable {
  readonly child: ChildProcessWithoutNullStreams;
  readonly #lines: NodeJS.AsyncIterator<string>;
  readonly #stderr: Promise<string>;
  readonly #exit: Promise<unknown[]>;

  constructor(command: string, args: string[], options?: SpawnOptionsWithoutStdio) {
    this.child = spawn(command, args, options);
    this.#lines = createInterface({ input: this.child.stdout })[Symbol.asyncIterator]();
    this.#stderr = text(this.child.stderr);
    this.#exit = once(this.child, 'exit');
  }

  /** Runs a file of tests/programs. */
  static of(name: string, ...args: string[]): Program {
    return new Program(process.execPath, ['--expose-gc', join(import.meta.dirname, `../programs/${name}.ts`), ...args]);
  }

  async line(): Promise<string> {
    const next = await this.#lines.next();
    return next.done ? assert.fail(`it has ended: ${await this.#stderr}`) : next.value;
  }

  tell(line: string): void {
    this.child.stdin.write(`${line}\n`);
  }

  async ending(): Promise<Ending> {
    const lines = await Array.fromAsync(this.#lines);
    const [code, signal] = await this.#exit;
    return { status: (code ?? signal) as number | string, lines, stderr: await this.#stderr };
  }

  [Symbol.dispose](): void {
    this.child.kill('SIGKILL');
  }
}
