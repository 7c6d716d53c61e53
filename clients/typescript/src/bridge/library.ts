// Finds and loads the native library, and declares what native/src/lib.rs exports.

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { LockstepError } from '../errors.ts';

export interface Bridge {
  /** Null if the reply will be an event. */
  call(id: number, target: number, request: Buffer, length: number): Buffer | null;
  free(id: number): void;
  /** For each event a call's number and its result, or 0 and the text of a warning. */
  events(): Buffer;
  close(id: number): void;
}

interface Library {
  Bridge: new (notify: () => void) => Bridge;
}

let library: Library | undefined;

export function newBridge(notify: () => void): Bridge {
  library ??= load();
  return new library.Bridge(notify);
}

function load(): Library {
  const file = locate();
  const loaded = { exports: {} };
  try {
    process.dlopen(loaded, file);
  } catch (cause) {
    const remedy = 'On Linux it needs glibc, so use an image such as node:26-slim instead of Alpine';
    throw new LockstepError(`cannot load the native library: ${String(cause)}. ${remedy}`, '', { cause });
  }
  return loaded.exports as Library;
}

function locate(): string {
  const name = `liblockstep_bridge_napi.${process.platform === 'darwin' ? 'dylib' : 'so'}`;
  const platform = `${process.platform}-${process.arch === 'x64' ? 'amd64' : process.arch}`;
  const file = join(process.env.LOCKSTEP_NATIVE || join(import.meta.dirname, '../../prebuilds', platform), name);
  if (existsSync(file)) return file;
  throw new LockstepError(
    `lockstep-client has no native library for ${platform}: ${file} is missing. ` +
      'Build it with `cargo build --release -p lockstep-bridge-napi`, and name its directory in LOCKSTEP_NATIVE',
  );
}
