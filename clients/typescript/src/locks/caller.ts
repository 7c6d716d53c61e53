// Says which requests are nested in which locks, so that the cluster finds their deadlocks. The callback of `withLock`
// or of a job is a scope, and a request from inside it has the scope's `caller`.
//
// Invariant: the locks of one caller form a chain. A scope lends its caller to one request at a time, until that lock is
// released, and to none after its callback has ended. Other branches get a new caller: they may run on meanwhile, so
// counting them as waiting would make victims of deadlocks that do not exist.

import { AsyncLocalStorage } from 'node:async_hooks';

const scopes = new AsyncLocalStorage<Caller>();
let lastId = 0;

/** The thread of control of one request, and of the scope that its lock guards. */
export class Caller {
  readonly id: number;
  readonly #lender: Caller | undefined;
  #isRunning = false;
  #isLent = false;

  constructor() {
    const scope = scopes.getStore();
    this.#lender = scope && scope.#isRunning && !scope.#isLent ? scope : undefined;
    this.id = this.#lender?.id ?? ++lastId;
    if (this.#lender) this.#lender.#isLent = true;
  }

  async run<T>(callback: () => T): Promise<Awaited<T>> {
    this.#isRunning = true;
    try {
      return await scopes.run(this, callback);
    } finally {
      this.#isRunning = false;
    }
  }

  /** Call it when the request has failed, or its lock is released. */
  end(): void {
    // Work that has outlived this scope may still hold locks or wait under this caller.
    if (this.#lender && !this.#isLent) this.#lender.#isLent = false;
  }
}
