// Checks a user's callback before anything is taken for it.

import { InvalidArgumentError } from './errors.ts';

export function checkCallback(callback: unknown): asserts callback is CallableFunction {
  if (typeof callback !== 'function') {
    throw new InvalidArgumentError(`the callback must be a function, not ${typeof callback}`);
  }
}
