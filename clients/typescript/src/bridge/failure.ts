// Turns the bridge's failures into typed errors.

import * as errors from '../errors.ts';

export class Failure {
  readonly kind: string;
  readonly reason: string;
  readonly message: string;

  constructor(kind: string, reason: string, message: string) {
    this.kind = kind;
    this.reason = reason;
    this.message = message;
  }
}

type ErrorClass = new (message: string, reason: string) => errors.LockstepError;

const BY_KIND: Record<string, ErrorClass> = {
  invalidArgument: errors.InvalidArgumentError,
  refused: errors.RefusedError,
  unreachable: errors.UnreachableError,
  unknownOutcome: errors.UnknownOutcomeError,
  sessionLost: errors.SessionLostError,
  closed: errors.ClosedError,
  otherLoader: errors.OtherLoaderError,
};

const REFUSALS: Record<string, ErrorClass> = {
  LOCK_UNAVAILABLE: errors.LockTimeoutError,
  WAIT_TIMEOUT: errors.LockTimeoutError,
  DEADLOCK: errors.DeadlockError,
  UPGRADE_DEADLOCK: errors.DeadlockError,
  LEASE_LOST: errors.LeaseLostError,
};

export function toError({ kind, reason, message }: Failure): errors.LockstepError {
  const refusal = kind === 'refused' ? REFUSALS[reason] : undefined;
  return new (refusal ?? BY_KIND[kind] ?? errors.LockstepError)(message, reason);
}

/** Throws once a promise has adopted this one. Only then can V8 put the callers that await it into the error's stack. */
export async function raise(failure: Failure): Promise<never> {
  await Promise.resolve().then();
  throw toError(failure);
}
