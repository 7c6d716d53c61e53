// Who holds what, who waits for it, and which circles of waits were broken.

import { html } from './view.js';
import { Act, Actions } from './act.js';
import { locks, now, sessionCall } from './calls.js';
import { Deadlocks } from './deadlocks.js';
import { Details, Nothing, Prefix, Problem, Since, Table } from './elements.js';
import { useLive } from './live.js';
import { replace, to } from './route.js';
import { constant, count, date, session, sessionNumber, several, span, text } from './words.js';

const PAGE_SIZE = 100;
/** Names of sessions change rarely; more than a page of them is not asked for. */
const LABELS_MS = 10_000;

const mode = (one) => {
  const words = constant(one.mode, 'LOCK_MODE_');
  if (words === 'semaphore') return `${one.permits} of ${one.size}`;
  return one.upgrade ? 'upgrade' : words;
};

/** Who somebody is: by the labels that the SDK gives to sessions, else by the session's id. */
function who(labels, id) {
  const of = labels.get(id) ?? {};
  return [of.process ?? of.name, of.host].filter(Boolean).join(' on ') || session(id);
}

/** A link to a session. */
const Session = ({ id, owner, labels, at }) => html`
  <a href=${to('locks', { ...at, lock: '', session: session(id) })}>${who(labels, id)}</a>
  ${owner && !owner.startsWith('~') && html` <small>${owner}</small>`}
`;

function Row({ lock, labels, at }) {
  const [holder] = lock.holders;
  const [waiter] = lock.waiters;
  const others = lock.holderCount - 1;
  return html`<tr aria-current=${at.lock === lock.name ? 'true' : undefined}>
    <th scope="row"><a href=${to('locks', { ...at, session: '', lock: lock.name })}>${lock.name}</a></th>
    <td>${holder ? mode(holder) : '–'}</td>
    <td>${holder ? html`<${Session} id=${holder.sessionId} owner=${holder.owner} labels=${labels} at=${at} />` : 'nobody'}${others > 0 && html` <small>and ${several(others, 'other')}</small>`}</td>
    <td class="number">${holder && html`<${Since} at=${holder.sinceMs} now=${now()} />`}</td>
    <td class="number">${holder && count(holder.token)}</td>
    <td class="number">${lock.waiterCount > 0 ? count(lock.waiterCount) : '–'}</td>
    <td class="number">${waiter && html`<${Since} at=${waiter.sinceMs} now=${now()} />`}</td>
  </tr>`;
}

/** Holders and waiters of a lock, in order. Rows of the session `own` stand out. */
const Parties = ({ lock, labels, at, own }) => html`
  <${Table} caption="Holders of ${lock.name}" columns=${['Holder', 'Mode', { name: 'For', number: true }, { name: 'Token', number: true }]}>
    ${lock.holders.length === 0 && html`<${Nothing} columns="4">Nobody holds it.<//>`}
    ${lock.holders.map(
      (one) => html`<tr aria-current=${one.sessionId === own ? 'true' : undefined}>
        <td><${Session} id=${one.sessionId} owner=${one.owner} labels=${labels} at=${at} />${one.value && html` <q>${text(one.value)}</q>`}</td>
        <td>${mode(one)}</td>
        <td class="number"><${Since} at=${one.sinceMs} now=${now()} /></td>
        <td class="number">${count(one.token)}</td>
      </tr>`,
    )}
  <//>
  ${lock.waiters.length > 0 &&
  html`<${Table} caption="Who waits for ${lock.name}" columns=${['Waiting', 'Mode', { name: 'For', number: true }, { name: 'Place', number: true }]}>
    ${lock.waiters.map(
      (one) => html`<tr aria-current=${one.sessionId === own ? 'true' : undefined}>
        <td><${Session} id=${one.sessionId} owner=${one.owner} labels=${labels} at=${at} /></td>
        <td>${mode(one)}</td>
        <td class="number"><${Since} at=${one.sinceMs} now=${now()} /></td>
        <td class="number">${one.position}</td>
      </tr>`,
    )}
  <//>`}
  ${lock.waiterCount > lock.waiters.length && html`<p>${several(lock.waiterCount - lock.waiters.length, 'more waiter')}.</p>`}
`;

function Lock({ name, labels, at }) {
  const seen = useLive((signal) => locks('GetLock', { name }, signal));
  return html`<${Details} title=${name} close=${to('locks', { ...at, lock: '' })}>
    <${Problem} seen=${seen} />
    ${seen.data?.lock &&
    html`<${Parties} lock=${seen.data.lock} labels=${labels} at=${at} />
      ${seen.data.lock.waiterCount === 0 && html`<p>Nobody waits for it.</p>`}`}
  <//>`;
}

/** The end of a session, from outside. */
const closing = (id, info) => ({
  label: 'Close session',
  title: `Close session ${id}`,
  words: `Its client is told at once. What it holds is released when its lease ends, after ${span(info.ttlMs)} at most.`,
  name: id,
  line: `lockstepctl session close ${id}`,
  run: async () => {
    const { leaseMs } = await sessionCall('CloseSession', { sessionId: info.sessionId });
    return leaseMs === '0' ? 'It is over.' : `It ends in ${span(leaseMs)} at most.`;
  },
});

function SessionDetails({ id, labels, at }) {
  const seen = useLive((signal) => locks('GetSession', { sessionId: sessionNumber(id) }, signal));
  const info = seen.data?.session;
  return html`<${Details} title="Session ${id}" close=${to('locks', { ...at, session: '' })}>
    <${Problem} seen=${seen} />
    ${info &&
    html`<dl class="facts">
        ${Object.entries(info.labels).map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}
        <dt>opened</dt><dd>${date(info.openedAtMs)}</dd>
        <dt>lives without a sign for</dt><dd>${span(info.ttlMs)}</dd>
        ${info.ending && html`<dt>state</dt><dd>ending: what it holds is being released</dd>`}
      </dl>
      <${Actions}><${Act} act=${closing(id, info)} /><//>
      ${seen.data.locks.length === 0 && html`<p>It holds nothing and waits for nothing.</p>`}
      ${seen.data.locks.map((lock) => html`<h3><a href=${to('locks', { ...at, session: '', lock: lock.name })}>${lock.name}</a></h3><${Parties} lock=${lock} labels=${labels} at=${at} own=${info.sessionId} />`)}`}
  <//>`;
}

/** The labels of the first sessions, by id. */
function useLabels() {
  const seen = useLive((signal) => sessionCall('ListSessions', { pageSize: 1000 }, signal), '', LABELS_MS);
  return new Map(seen.data?.sessions.map((one) => [one.sessionId, one.labels]));
}

function List({ at, labels }) {
  const { prefix = '', after = '' } = at;
  const asked = { prefix, pageSize: PAGE_SIZE, pageToken: after };
  const seen = useLive((signal) => locks('ListLocks', asked, signal), `${prefix}\n${after}`);
  const found = seen.data?.locks ?? [];
  const next = seen.data?.nextPageToken;
  return html`
    <${Prefix} label="Locks" value=${prefix} onChange=${(text) => replace('locks', { ...at, prefix: text, after: '' })} />
    <${Problem} seen=${seen} />
    <${Table}
      caption="Locks"
      columns=${['Lock', 'Mode', 'Held by', { name: 'For', number: true }, { name: 'Token', number: true }, { name: 'Waiting', number: true }, { name: 'Longest', number: true }]}
    >
      ${seen.data && found.length === 0 && html`<${Nothing} columns="7">${prefix ? `No lock that is held or waited for begins with “${prefix}”.` : 'No lock is held.'}<//>`}
      ${found.map((lock) => html`<${Row} key=${lock.name} lock=${lock} labels=${labels} at=${at} />`)}
    <//>
    ${(after || next) &&
    html`<nav class="pager" aria-label="Pages of locks">
      ${after && html`<a href=${to('locks', { ...at, after: '' })}>First page</a>`}
      ${next && html`<a href=${to('locks', { ...at, after: next })}>Next ${PAGE_SIZE}</a>`}
    </nav>`}
  `;
}

export function Locks({ at }) {
  const labels = useLabels();
  const shown = at.lock
    ? html`<${Lock} key=${at.lock} name=${at.lock} labels=${labels} at=${at} />`
    : at.session && html`<${SessionDetails} key=${at.session} id=${at.session} labels=${labels} at=${at} />`;
  return html`
    <div class=${shown ? 'beside' : ''}>
      <div>
        <${List} at=${at} labels=${labels} />
        <${Deadlocks} labels=${labels} who=${who} />
      </div>
      ${shown}
    </div>
  `;
}
