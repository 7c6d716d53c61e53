// A schedule, by its name. The cluster publishes its message at the times of a cron expression.

import type { Handle } from '../bridge/handle.ts';
import type { Abortable, Data } from '../options.ts';
import type { MessageOptions } from './message.ts';

export type ScheduleSpec = Abortable &
  ({ queue: string; topic?: undefined } | { topic: string; queue?: undefined }) & {
    /** The five fields of cron, such as `0 2 * * MON-FRI`, or six with the seconds first. */
    cron: string;
    /** A name such as `Europe/Berlin`. The default is `UTC`. */
    timeZone?: string;
    /** Each copy gets the headers `lockstep-schedule`, and `lockstep-scheduled-ms` with its Unix time. */
    message: { data: Data } & Omit<MessageOptions, 'id' | 'delay'>;
    /** How many missed times before the latest are still published, oldest first. The default is 100. */
    catchUp?: number;
  };

export interface ScheduleInfo {
  cron: string;
  timeZone: string;
  queue: string | null;
  topic: string | null;
  paused: boolean;
  /** The oldest time that is not published yet. Null while it is paused. */
  next: Date | null;
  /** The latest time that is published. */
  last: Date | null;
  /** How many times were too old to catch up on. */
  skipped: number;
  /** Why the last try has failed, if it has. The cluster keeps trying. */
  error: string | null;
}

/** How the bridge describes a schedule. */
type Described = Omit<ScheduleInfo, 'next' | 'last'> & Record<'next' | 'last', number | null>;

export class Schedule {
  readonly name: string;
  readonly #client: Handle;

  constructor(client: Handle, name: string) {
    this.name = name;
    this.#client = client;
  }

  /** Creates the schedule, or replaces its spec. The same spec changes nothing, so you can put it at every start. */
  put(spec: ScheduleSpec): Promise<void> {
    return this.#call('client.putSchedule', spec);
  }

  async get(options?: Abortable): Promise<ScheduleInfo> {
    const { next, last, ...rest } = await this.#call<Described>('client.getSchedule', options);
    return { ...rest, next: next === null ? null : new Date(next), last: last === null ? null : new Date(last) };
  }

  /** Stops publishing. A message that is under way may still arrive. */
  pause(options?: Abortable): Promise<void> {
    return this.#call('client.pauseSchedule', options);
  }

  /** Goes on with the next time. Those of the pause are left out. */
  resume(options?: Abortable): Promise<void> {
    return this.#call('client.resumeSchedule', options);
  }

  /** Deletes the schedule. What it has published stays. */
  delete(options?: Abortable): Promise<void> {
    return this.#call('client.deleteSchedule', options);
  }

  #call<T>(operation: string, options: Abortable | undefined): Promise<T> {
    return this.#client.call(operation, { name: this.name }, options);
  }
}
