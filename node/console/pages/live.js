// Data that is asked for again and again, while somebody looks at it.

import { useEffect, useState } from './view.js';

/** How often what changes all the time is asked for. */
export const PERIOD_MS = 2_000;

/**
 * What `load` gives, renewed every `period` milliseconds after it came, and at once when `key` changes. Nothing is asked
 * for while the page is hidden. After a failure the last data stay, with the `fault` beside them.
 */
export function useLive(load, key = '', period = PERIOD_MS) {
  const [seen, show] = useState({ data: undefined, fault: undefined, at: 0 });
  useEffect(() => {
    const stop = new AbortController();
    let timer;
    let asking = false;
    const look = async () => {
      if (asking || document.hidden) return;
      asking = true;
      clearTimeout(timer);
      let next;
      try {
        const data = await load(stop.signal);
        next = () => ({ data, fault: undefined, at: Date.now() });
      } catch (fault) {
        next = (last) => ({ ...last, fault });
      }
      asking = false;
      if (stop.signal.aborted) return;
      show(next);
      timer = setTimeout(look, period);
    };
    look();
    document.addEventListener('visibilitychange', look);
    return () => {
      stop.abort();
      clearTimeout(timer);
      document.removeEventListener('visibilitychange', look);
    };
  }, [key, period]);
  return seen;
}
