// The status of the cluster, as the node streams it while somebody looks: all of it once, then what has changed.
//
// Whenever the stream ends, a plain call takes its place. That says why, and keeps the page alive where a node has too
// many viewers or a proxy holds streams back.

import { useEffect, useState } from './view.js';
import { cluster } from './calls.js';

/** The pause before the next stream. */
const AGAIN_MS = 1_000;
/** The same after a denial, which is a line in the audit log. */
const DENIED_MS = 10_000;
/** The node sends an event every second, a little later while it waits for a frozen node. */
const SILENCE_MS = 5_000;

const isObject = (value) => typeof value === 'object' && value !== null && !Array.isArray(value);

/** A copy of `target` with a JSON merge patch (RFC 7386) applied. */
export function patched(target, patch) {
  if (!isObject(patch)) return patch;
  const fields = new Map(isObject(target) ? Object.entries(target) : []);
  for (const [name, value] of Object.entries(patch)) {
    if (value === null) fields.delete(name);
    else fields.set(name, patched(fields.get(name), value));
  }
  return Object.fromEntries(fields);
}

/** Tells each status, until the stream fails, falls silent or is not wanted any more. */
const listen = (signal, tell) =>
  new Promise((ended) => {
    const source = new EventSource('api/events');
    let silence = setTimeout(end, SILENCE_MS);
    let status;
    function end() {
      source.close();
      clearTimeout(silence);
      signal.removeEventListener('abort', end);
      ended();
    }
    function take({ type, data }) {
      clearTimeout(silence);
      silence = setTimeout(end, SILENCE_MS);
      status = patched(type === 'patch' ? status : {}, JSON.parse(data));
      tell(status);
    }
    for (const type of ['status', 'patch']) source.addEventListener(type, take);
    for (const type of ['refused', 'error']) source.addEventListener(type, end);
    signal.addEventListener('abort', end);
  });

async function follow(signal, show) {
  const tell = (data) => show({ data, fault: undefined, at: Date.now() });
  while (!signal.aborted) {
    await listen(signal, tell);
    let pause = AGAIN_MS;
    try {
      tell(await cluster('GetStatus', {}, signal));
    } catch (fault) {
      if (signal.aborted) return;
      show((last) => ({ ...last, fault }));
      // Only signing in helps.
      if (fault.code === 'unauthenticated') return;
      if (fault.code === 'permission_denied') pause = DENIED_MS;
    }
    await new Promise((over) => setTimeout(over, pause));
  }
}

/** The status, in the form that `useLive` gives. */
export function useStatus() {
  const [seen, show] = useState({ data: undefined, fault: undefined, at: 0 });
  useEffect(() => {
    let stop;
    const look = () => {
      stop?.abort();
      stop = new AbortController();
      if (!document.hidden) follow(stop.signal, show);
    };
    look();
    document.addEventListener('visibilitychange', look);
    return () => {
      stop.abort();
      document.removeEventListener('visibilitychange', look);
    };
  }, []);
  return seen;
}
