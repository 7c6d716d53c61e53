// Holders and waiters of a lock, for the pages of locks and sessions.

import { html } from './view.js';
import { sessionCall } from './calls.js';
import { Nothing, Since, Table, numbers } from './elements.js';
import { useLive } from './live.js';
import { to } from './route.js';
import { constant, count, session, several, text } from './words.js';

/** Names of sessions change rarely; more than a page of them is not asked for. */
const LABELS_MS = 10_000;

/** The labels of the first sessions, by id. */
export function useLabels() {
  const seen = useLive((signal) => sessionCall('ListSessions', { pageSize: 1000 }, signal), '', LABELS_MS);
  return new Map(seen.data?.sessions.map((one) => [one.sessionId, one.labels]));
}

export const mode = (one) => {
  const words = constant(one.mode, 'LOCK_MODE_');
  if (words === 'semaphore') return `${one.permits}\u00a0of\u00a0${one.size}`;
  return one.upgrade ? 'upgrade' : words;
};

/** Who somebody is: by the labels that the SDK gives to sessions, else by the session's id. */
export function who(labels, id) {
  const of = labels.get(id) ?? {};
  return [of.process ?? of.name, of.host].filter(Boolean).join(' on ') || session(id);
}

/** A link to a session. */
export const Session = ({ id, owner, labels, at }) => html`
  <a href=${to('locks', { ...at, lock: '', session: session(id) })}>${who(labels, id)}</a>
  ${owner && !owner.startsWith('~') && html` <small>${owner}</small>`}
`;

/** Holders and waiters of a lock, in order. Rows of the session `own` stand out. */
export const Parties = ({ lock, labels, at, own, now }) => html`
  <${Table} caption="Holders of ${lock.name}" columns=${['Holder', 'Mode', ...numbers('Held for', 'Fencing token')]}>
    ${lock.holders.length === 0 && html`<${Nothing} columns="4">No holders.<//>`}
    ${lock.holders.map(
      (one) => html`<tr aria-current=${one.sessionId === own ? 'true' : undefined}>
        <td><${Session} id=${one.sessionId} owner=${one.owner} labels=${labels} at=${at} />${one.value && html` <q>${text(one.value)}</q>`}</td>
        <td>${mode(one)}</td>
        <td class="number"><${Since} at=${one.sinceMs} now=${now} /></td>
        <td class="number">${count(one.token)}</td>
      </tr>`,
    )}
  <//>
  ${lock.waiters.length > 0 &&
  html`<${Table} caption="Waiters for ${lock.name}" columns=${['Waiter', 'Mode', ...numbers('Waiting for', 'Position')]}>
    ${lock.waiters.map(
      (one) => html`<tr aria-current=${one.sessionId === own ? 'true' : undefined}>
        <td><${Session} id=${one.sessionId} owner=${one.owner} labels=${labels} at=${at} /></td>
        <td>${mode(one)}</td>
        <td class="number"><${Since} at=${one.sinceMs} now=${now} /></td>
        <td class="number">${one.position}</td>
      </tr>`,
    )}
  <//>`}
  ${lock.waiterCount > lock.waiters.length && html`<p>${several(lock.waiterCount - lock.waiters.length, 'more waiter')}.</p>`}
`;
