// A job that runs once for each period, however many replicas of a program are running.
//
// Invariant: a period stays due until a run of it is completed.

import { checked, type Handle } from '../bridge/handle.ts';
import { checkCallback } from '../callback.ts';
import { ClosedError } from '../errors.ts';
import { warn } from '../log.ts';
import type { Abortable } from '../options.ts';
import { untilStopped } from '../shutdown.ts';
import { Caller } from './caller.ts';
import { type Grant, Hold } from './hold.ts';

interface Interval {
  /** The length of a period, in milliseconds. Periods are counted from the Unix epoch. */
  every: number;
  /** How much later than that each period starts, in milliseconds. */
  offset?: number;
  cron?: undefined;
}

interface Calendar {
  /** When periods begin: the five fields of cron, such as `0 2 * * MON-FRI`, or six with the seconds first. */
  cron: string;
  /** A name such as `Europe/Berlin`. The default is `UTC`. */
  timeZone?: string;
  every?: undefined;
}

export type JobOptions = (Interval | Calendar) & {
  /** A new job waits for the next period, instead of running the current one at once. */
  startWithNext?: boolean;
  /** How many missed periods are still run, oldest first. */
  catchUp?: number;
  /** Takes a run that hangs away after so many milliseconds. */
  maxHold?: number;
};

interface RunGrant extends Grant {
  start: number;
  length: number;
  skipped: number;
}

/** Releasing a run without completing it, as the end of `await using` does, leaves its period due. */
export class JobRun extends Hold {
  /** When its period began. */
  readonly start: Date;
  /** Milliseconds from then until the next period. */
  readonly length: number;
  /** How many periods before this one were never run. */
  readonly skipped: number;

  constructor(handle: Handle, grant: RunGrant) {
    super(handle, grant);
    this.start = new Date(grant.start);
    this.length = grant.length;
    this.skipped = grant.skipped;
  }

  /** Records that the period is done, and releases the run. */
  complete(): Promise<void> {
    return this.end('hold.complete');
  }
}

export class Job {
  readonly name: string;
  readonly #handle: Handle;

  constructor(source: Handle, name: string, options: JobOptions) {
    this.name = name;
    this.#handle = source.makeNow('source.job', { name }, options)[0].whenCollected();
  }

  /** Waits until this replica gets a period, through outages too. */
  async next(options?: Abortable): Promise<JobRun> {
    return new JobRun(...(await this.#handle.make<RunGrant>('job.next', {}, options)));
  }

  /** Begins a run of the oldest period that is due now. Null if there is none. */
  async due(options?: Abortable): Promise<JobRun | null> {
    const [handle, grant] = await this.#handle.make<RunGrant | null>('job.due', {}, options);
    return grant && new JobRun(handle, grant);
  }

  /**
   * Calls `handler` for each period that this replica gets, and completes the run when it returns. If it throws, that
   * is logged, and the period is tried again. Resolves after the running handler, once `signal` aborts or the client is
   * closed. Without a signal, SIGTERM and SIGINT stop it.
   */
  async run(handler: (run: JobRun) => unknown, options: Abortable = {}): Promise<void> {
    checkCallback(handler);
    await untilStopped(checked(options).signal, async (signal) => {
      try {
        for (;;) {
          const hasSucceeded = await this.#runOnce(handler, { ...options, signal });
          if (!hasSucceeded) await this.#handle.call('job.failed', {}, { signal });
        }
      } catch (error) {
        if (!signal.aborted && !(error instanceof ClosedError)) throw error;
      }
    });
  }

  async #runOnce(handler: (run: JobRun) => unknown, options: Abortable): Promise<boolean> {
    const caller = new Caller();
    try {
      const run = new JobRun(...(await this.#handle.make<RunGrant>('job.next', { caller: caller.id }, options)));
      try {
        await caller.run(() => handler(run));
        await run.complete();
        return true;
      } catch (error) {
        warn(`a run of the job "${this.name}" failed`, error);
        // If the run is lost as well, its period is due all the same.
        await run.release().catch(() => undefined);
        return false;
      }
    } finally {
      caller.end();
    }
  }
}
