// What can go wrong. Only UnknownOutcomeError, and a plain LockstepError, leave open whether a call took effect.

/** Every error of this package. */
export class LockstepError extends Error {
  /** One of the manual's error reasons, such as `QUEUE_NOT_FOUND`, or `SESSION_LOST`. Empty if none applies. */
  readonly reason: string;

  constructor(message: string, reason = '', options?: ErrorOptions) {
    super(message, options);
    this.name = new.target.name;
    this.reason = reason;
  }
}

/** The argument that the message names is wrong. */
export class InvalidArgumentError extends LockstepError {
  constructor(message: string) {
    super(message, 'INVALID_ARGUMENT');
  }
}

/** The cluster refused, and `reason` says why. */
export class RefusedError extends LockstepError {}

/** Somebody holds the lock, and it did not become free in time. */
export class LockTimeoutError extends RefusedError {}

/** The wait was given up to break a deadlock: release what you hold, then start over. */
export class DeadlockError extends RefusedError {}

/** The lease of the message is over, so another consumer may have it. */
export class LeaseLostError extends RefusedError {}

/** No node answered in time. */
export class UnreachableError extends LockstepError {}

/** The call may have taken effect. Check before you repeat it. */
export class UnknownOutcomeError extends LockstepError {}

/** The session is over, and somebody else may hold its locks. */
export class SessionLostError extends LockstepError {}

/** The client, or the object of the call, was closed, released or settled. */
export class ClosedError extends LockstepError {}

/** `getOrLoad` waited for the loader of another caller, which failed. */
export class OtherLoaderError extends LockstepError {}
