// Who holds which lock, who waits for it, and which deadlocks were broken.

import { html } from './view.js';
import { locks } from './calls.js';
import { Deadlocks } from './deadlocks.js';
import { Details, Nothing, Pager, Prefix, Problem, Since, Table, numbers } from './elements.js';
import { Parties, Session, mode, useLabels, who } from './holders.js';
import { useLive } from './live.js';
import { replace, to } from './route.js';
import { SessionDetails } from './sessions.js';
import { count, several } from './words.js';

const PAGE_SIZE = 100;

function Row({ lock, labels, at, now }) {
  const [holder] = lock.holders;
  const [waiter] = lock.waiters;
  const others = lock.holderCount - 1;
  return html`<tr aria-current=${at.lock === lock.name ? 'true' : undefined}>
    <th scope="row"><a href=${to('locks', { ...at, session: '', lock: lock.name })}>${lock.name}</a></th>
    <td>${holder ? mode(holder) : '–'}</td>
    <td>${holder ? html`<${Session} id=${holder.sessionId} owner=${holder.owner} labels=${labels} at=${at} />` : 'none'}${others > 0 && html` <small>and ${several(others, 'other')}</small>`}</td>
    <td class="number">${holder && html`<${Since} at=${holder.sinceMs} now=${now} />`}</td>
    <td class="number">${holder && count(holder.token)}</td>
    <td class="number">${lock.waiterCount > 0 ? count(lock.waiterCount) : '–'}</td>
    <td class="number">${waiter && html`<${Since} at=${waiter.sinceMs} now=${now} />`}</td>
  </tr>`;
}

function Lock({ name, labels, at }) {
  const seen = useLive((signal) => locks('GetLock', { name }, signal));
  return html`<${Details} title=${name} close=${to('locks', { ...at, lock: '' })}>
    <${Problem} seen=${seen} />
    ${seen.data?.lock &&
    html`<${Parties} lock=${seen.data.lock} labels=${labels} at=${at} now=${seen.now} />
      ${seen.data.lock.waiterCount === 0 && html`<p>No waiters.</p>`}`}
  <//>`;
}

function List({ at, labels }) {
  const { prefix = '', after = '' } = at;
  const asked = { prefix, pageSize: PAGE_SIZE, pageToken: after, readableOnly: true };
  const seen = useLive((signal) => locks('ListLocks', asked, signal), `${prefix}\n${after}`);
  const found = seen.data?.locks ?? [];
  const next = seen.data?.nextPageToken;
  return html`
    <${Prefix} label="Locks" value=${prefix} onChange=${(text) => replace('locks', { ...at, prefix: text, after: '' })} />
    <${Problem} seen=${seen} />
    <${Table}
      caption="Locks"
      columns=${['Lock', 'Mode', 'Holder', ...numbers('Held for', 'Fencing token', 'Waiters', 'Longest wait')]}
    >
      ${seen.data && found.length === 0 && html`<${Nothing} columns="7">${prefix ? `No held or awaited lock starts with “${prefix}”.` : 'No locks are held.'}<//>`}
      ${found.map((lock) => html`<${Row} key=${lock.name} lock=${lock} labels=${labels} at=${at} now=${seen.now} />`)}
    <//>
    <${Pager} label="Pages of locks" page="locks" at=${at} next=${next} size=${PAGE_SIZE} />
  `;
}

export function Locks({ at }) {
  const labels = useLabels();
  const shown = at.lock
    ? html`<${Lock} key=${at.lock} name=${at.lock} labels=${labels} at=${at} />`
    : at.session && html`<${SessionDetails} key=${at.session} id=${at.session} labels=${labels} at=${at} close=${to('locks', { ...at, session: '' })} />`;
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
