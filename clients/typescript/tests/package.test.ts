// The package as a user gets it: installed outside the checkout, and run with the manual's examples, TLS and tokens.

import assert from 'node:assert/strict';
import { cp, glob, mkdtempDisposable, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { connect } from '../src/index.ts';
import { Cluster } from './harness/cluster.ts';
import { type Ending, Program } from './harness/program.ts';

const CLIENT = join(import.meta.dirname, '..');
const PLATFORM = `${process.platform}-${process.arch === 'x64' ? 'amd64' : process.arch}`;

const directory = await mkdtempDisposable(join(tmpdir(), 'lockstep-package-'));
const cluster = await Cluster.secure('reader=lock use *,queue use *,cache use *', 'clerk=lock use desks/*');
after(() => Promise.all([cluster[Symbol.asyncDispose](), directory.remove()]));
const { reader, clerk } = cluster.description.users as Record<'reader' | 'clerk', Record<string, string>>;

function run(command: string, ...args: string[]): Promise<Ending> {
  const env = { ...process.env, ...reader, LOCKSTEP_NATIVE: undefined, NODE_TEST_CONTEXT: undefined };
  return new Program(command, args, { cwd: directory.path, env }).ending();
}

async function succeed(command: string, ...args: string[]): Promise<string[]> {
  const { status, lines, stderr } = await run(command, ...args);
  assert.deepEqual({ status, stderr }, { status: 0, stderr: '' }, [...args, ...lines, stderr].join('\n'));
  return lines;
}

/** Writes the manual's examples to files, and gives the names of those that it says are run. */
async function writeExamples(): Promise<string[]> {
  const runnable: string[] = [];
  let count = 0;
  for await (const page of glob(join(CLIENT, '../../docs/**/*.md'))) {
    for (const [, tag, code = ''] of (await readFile(page, 'utf8')).matchAll(/^```ts (run|check)\n(.*?)^```/gms)) {
      const name = `example-${++count}.ts`;
      await writeFile(join(directory.path, name), code.replaceAll('127.0.0.1:7400', reader.LOCKSTEP_ENDPOINTS ?? ''));
      if (tag === 'run') runnable.push(name);
    }
  }
  return runnable;
}

test('the installed package', async (context) => {
  const [library] = await Array.fromAsync(glob(`${process.env.LOCKSTEP_NATIVE}/liblockstep_bridge_napi.{so,dylib}`));
  await succeed(join(CLIENT, 'package'), directory.path, library ?? assert.fail('LOCKSTEP_NATIVE has no library'));
  await writeFile(join(directory.path, 'package.json'), '{"type": "module"}');
  await succeed('npm', 'install', '--silent', '--offline', '--no-audit', './lockstep-client-0.5.0.tgz');
  const examples = await writeExamples();

  await context.test("runs the manual's examples", async () => {
    assert.ok(examples.length > 0, 'no examples were found');
    for (const lines of await Promise.all(examples.map((example) => succeed(process.execPath, example)))) {
      assert.ok(lines.length > 0, 'an example has printed nothing');
    }
  });

  await context.test('has the types that the examples need', async () => {
    await cp(join(CLIENT, 'node_modules/undici-types'), join(directory.path, 'node_modules/undici-types'), {
      recursive: true,
    });
    await cp(join(CLIENT, 'node_modules/@types/node'), join(directory.path, 'node_modules/@types/node'), {
      recursive: true,
    });
    const compilerOptions = { strict: true, noEmit: true, module: 'nodenext', target: 'esnext', types: ['node'] };
    await writeFile(join(directory.path, 'tsconfig.json'), JSON.stringify({ compilerOptions }));
    await succeed(join(CLIENT, 'node_modules/.bin/tsc'));
  });

  await context.test('loads with require, and says if it has no native library', async () => {
    const script =
      "require('lockstep-client').connect().then((client) => client.ping()).catch((e) => console.log(e.message))";
    assert.deepEqual(await succeed(process.execPath, '--input-type=commonjs', '--eval', script), []);
    await rm(join(directory.path, 'node_modules/lockstep-client/prebuilds'), { recursive: true });
    const [message = ''] = await succeed(process.execPath, '--input-type=commonjs', '--eval', script);
    assert.match(message, new RegExp(`^lockstep-client has no native library for ${PLATFORM}`));
  });
});

test('a client has the rights of its token', async () => {
  const secure = { endpoints: cluster.description.endpoints, authority: clerk.LOCKSTEP_CA };
  const tokenFile = clerk.LOCKSTEP_TOKEN_FILE ?? '';
  for (const identity of [{ tokenFile }, { token: (await readFile(tokenFile, 'utf8')).trim() }]) {
    await using client = await connect({ ...secure, ...identity });
    assert.ok(await client.withLock('desks/1', ({ isHeld }) => isHeld));
    await assert.rejects(client.lock('vault'), { name: 'RefusedError', reason: 'PERMISSION_DENIED' });
  }
  const stranger = connect({ ...secure, token: 'wrong' }).then((client) => client.ping().finally(() => client.close()));
  await assert.rejects(stranger, { name: 'RefusedError', reason: 'UNAUTHENTICATED' });
});
