// Types that all services share. Every duration is a number of milliseconds.

/** Bytes, or text that stands for its bytes in UTF-8. */
export type Data = string | Uint8Array;

export interface Abortable {
  /** Ends the wait: the call rejects with the signal's reason. A write that was sent may still take effect. */
  signal?: AbortSignal | undefined;
}
