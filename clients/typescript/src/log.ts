// Problems that reach no caller become warnings of the process.

import { inspect } from 'node:util';

export function warn(message: string, cause?: unknown): void {
  process.emitWarning(message, { type: 'LockstepWarning', detail: cause === undefined ? undefined : inspect(cause) });
}
