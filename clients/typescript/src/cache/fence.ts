// Writes that take effect only while a grant is held.
//
// Invariant: a fence that is named but undefined is refused, so that no write loses its fence by mistake.

export interface Fenced {
  /** A lock or another hold, or its name and token. Once that is over, the write rejects with `STALE_TOKEN`. */
  fence?: { readonly name: string; readonly token: bigint };
}

/** The bridge takes only plain objects, which a hold is not. */
export function withPlainFence<Options extends Fenced | undefined>(options: Options): Options {
  const fence = options?.fence;
  return fence && typeof fence === 'object' ? { ...options, fence: { name: fence.name, token: fence.token } } : options;
}
