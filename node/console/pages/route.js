// Where somebody is: `#/page?name=value`. What is chosen, searched and sorted is in it, so that it can be sent to others.

import { useEffect, useState } from './view.js';

function read() {
  const [path, query = ''] = location.hash.replace(/^#\/?/, '').split('?');
  return { page: path || 'overview', at: Object.fromEntries(new URLSearchParams(query)) };
}

/** The address of a page. Empty values are left out. */
export function to(page, at = {}) {
  const query = new URLSearchParams(Object.entries(at).filter(([, value]) => value !== '' && value !== undefined));
  return `#/${page}${query.size ? `?${query}` : ''}`;
}

/** Changes the address without a step in the history: for what is typed. */
export function replace(page, at) {
  history.replaceState(null, '', to(page, at));
  dispatchEvent(new HashChangeEvent('hashchange'));
}

export function useRoute() {
  const [route, go] = useState(read);
  useEffect(() => {
    const follow = () => go(read());
    addEventListener('hashchange', follow);
    return () => removeEventListener('hashchange', follow);
  }, []);
  return route;
}
