// Data that is asked for again and again, while somebody looks at it.

import { useEffect, useState } from './view.js';
import { now } from './calls.js';

/** How often what changes all the time is asked for. */
export const PERIOD_MS = 2_000;
/** As a period: load once, and again only at `reloadAll`. */
export const ONCE = 0;

/** Reloads everything on the page, as after a change. */
export const reloadAll = () => dispatchEvent(new Event('reload'));

/**
 * What `load` gives, renewed every `period` milliseconds after it came, and at once when `key` changes. Nothing is asked
 * for while the page is hidden. `at` is when the data came, and `now` the same by the node's clock: ages count up to that. After a
 * transient failure the last data stay, with the `fault` beside them. After any other they are not true any more, and go.
 */
export function useLive(load, key = '', period = PERIOD_MS) {
  const [seen, show] = useState({ data: undefined, fault: undefined, at: 0 });
  const [reloads, setReloads] = useState(0);
  useEffect(() => {
    const reload = () => setReloads((sum) => sum + 1);
    addEventListener('reload', reload);
    return () => removeEventListener('reload', reload);
  }, []);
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
        next = () => ({ data, key, fault: undefined, at: Date.now(), now: now() });
      } catch (fault) {
        next = (last) => (fault.isTransient && last.key === key ? { ...last, fault } : { fault, at: 0 });
      }
      if (stop.signal.aborted) return;
      show(next);
      if (period === ONCE) return;
      asking = false;
      timer = setTimeout(look, period);
    };
    look();
    document.addEventListener('visibilitychange', look);
    return () => {
      stop.abort();
      clearTimeout(timer);
      document.removeEventListener('visibilitychange', look);
    };
  }, [key, period, reloads]);
  return seen;
}
