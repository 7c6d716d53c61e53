// What a message has beside its data.

import { isPlain } from '../bridge/encoder.ts';
import { checked } from '../bridge/handle.ts';

export interface MessageOptions {
  /** Messages of one key are delivered in order, one at a time. */
  key?: string;
  /** A queue stores a message with this id only once within its `idWindow`. A delayed one can be cancelled by it. */
  id?: string;
  /** From 0 to 9. Higher ones are delivered first. */
  priority?: number;
  /** Milliseconds until it is delivered. */
  delay?: number;
  /** Milliseconds after which it is no longer delivered. */
  ttl?: number;
  headers?: Record<string, string>;
  contentType?: string;
}

/** Adds the header of a span, unless there is none or the message names one. */
export function inTrace(traceparent: string | undefined, options?: MessageOptions): object | undefined {
  if (!traceparent) return options;
  const { headers = {} }: MessageOptions = checked<object>(options === undefined ? {} : options);
  // Anything but a plain object goes on as it is, to be refused.
  return isPlain(headers) ? { ...options, headers: { traceparent, ...headers } } : options;
}
