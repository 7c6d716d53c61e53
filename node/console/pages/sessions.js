// Sessions: who is connected, and what each one holds and waits for.

import { html } from './view.js';
import { Act, Actions } from './act.js';
import { locks, sessionCall } from './calls.js';
import { Details, Nothing, Pager, Problem, Since, Table, numbers } from './elements.js';
import { Parties } from './holders.js';
import { useLive } from './live.js';
import { to } from './route.js';
import { date, session, sessionNumber, span } from './words.js';

const PAGE_SIZE = 100;

const closing = (id, info) => ({
  label: 'Close session',
  needs: ['lock', 'admin', ''],
  title: `Close session ${id}`,
  words: `Its client is notified at once. Its locks are released when its lease expires, within ${span(info.ttlMs)}.`,
  name: id,
  line: `lockstepctl session close ${id}`,
  run: async () => {
    const { leaseMs } = await sessionCall('CloseSession', { sessionId: info.sessionId });
    return leaseMs === '0' ? 'Closed.' : `It ends within ${span(leaseMs)}.`;
  },
});

export function SessionDetails({ id, labels, at, close }) {
  const seen = useLive((signal) => locks('GetSession', { sessionId: sessionNumber(id) }, signal));
  const info = seen.data?.session;
  return html`<${Details} title="Session ${id}" close=${close}>
    <${Problem} seen=${seen} />
    ${info &&
    html`<dl class="facts">
        ${Object.entries(info.labels).sort().map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}
        <dt>Opened</dt><dd>${date(info.openedAtMs)}</dd>
        <dt>TTL</dt><dd>${span(info.ttlMs)}</dd>
        ${info.ending && html`<dt>State</dt><dd>closing: its locks are being released</dd>`}
      </dl>
      <${Actions}><${Act} act=${closing(id, info)} /><//>
      ${seen.data.locks.length === 0 && html`<p>It holds no locks and waits for none.</p>`}
      ${seen.data.locks.map((lock) => html`<h3><a href=${to('locks', { ...at, session: '', lock: lock.name })}>${lock.name}</a></h3><${Parties} lock=${lock} labels=${labels} at=${at} own=${info.sessionId} now=${seen.now} />`)}`}
  <//>`;
}

function Row({ one, at, now }) {
  const id = session(one.sessionId);
  const { host, process, ...others } = one.labels;
  return html`<tr aria-current=${at.session === id ? 'true' : undefined}>
    <th scope="row"><a class="code" href=${to('sessions', { ...at, session: id })}>${id}</a>${one.ending && html` <small class="tag">closing</small>`}</th>
    <td class="wrap">${process ?? '–'}</td>
    <td class="wrap">${host ?? '–'}</td>
    <td class="wrap">${Object.entries(others).sort().map((pair) => pair.join('=')).join(', ') || '–'}</td>
    <td class="number"><${Since} at=${one.openedAtMs} now=${now} /></td>
    <td class="number">${span(one.ttlMs)}</td>
  </tr>`;
}

export function Sessions({ at }) {
  const { after = '' } = at;
  const seen = useLive((signal) => sessionCall('ListSessions', { pageSize: PAGE_SIZE, pageToken: after }, signal), after);
  const { sessions = [], nextPageToken } = seen.data ?? {};
  const labels = new Map(sessions.map((one) => [one.sessionId, one.labels]));
  return html`<div class=${at.session ? 'beside' : ''}>
    <div>
      <h2>Sessions</h2>
      <${Problem} seen=${seen} />
      <${Table} caption="Sessions" columns=${['Session', 'Process', 'Host', 'Labels', ...numbers('Age', 'TTL')]}>
        ${seen.data && sessions.length === 0 && html`<${Nothing} columns="6">No open sessions.<//>`}
        ${sessions.map((one) => html`<${Row} key=${one.sessionId} one=${one} at=${at} now=${seen.now} />`)}
      <//>
      <${Pager} label="Pages of sessions" page="sessions" at=${at} next=${nextPageToken} size=${PAGE_SIZE} />
    </div>
    ${at.session && html`<${SessionDetails} key=${at.session} id=${at.session} labels=${labels} at=${{}} close=${to('sessions', { after })} />`}
  </div>`;
}
