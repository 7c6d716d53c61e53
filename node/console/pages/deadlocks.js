// Deadlocks that were broken last: cycles of sessions, each of which waited for a lock that the next one held.

import { html } from './view.js';
import { locks } from './calls.js';
import { Problem } from './elements.js';
import { useLive } from './live.js';
import { count, date, several } from './words.js';

const PERIOD_MS = 5_000;
const SHOWN = 10;

/** The cycle: a number for each session, an arrow to whom it waited for. The words beside it say the same. */
function Cycle({ length }) {
  const middle = 44;
  const far = 30;
  const place = (at, distance = far) => {
    const angle = (2 * Math.PI * at) / length - Math.PI / 2;
    return [middle + distance * Math.cos(angle), middle + distance * Math.sin(angle)].map((value) => value.toFixed(1));
  };
  const gap = Math.min(0.3, (13 * length) / (2 * Math.PI * far));
  return html`<svg class="circle" viewBox="0 0 88 88" width="88" height="88" aria-hidden="true">
    <defs>
      <marker id="tip" viewBox="0 0 6 6" refX="5" refY="3" markerWidth="6" markerHeight="6" orient="auto"><path d="M0 0 6 3 0 6z" /></marker>
    </defs>
    ${Array.from({ length }, (_, at) => html`<path d="M${place(at + gap)} A${far} ${far} 0 0 1 ${place(at + 1 - gap)}" marker-end="url(#tip)" />`)}
    ${Array.from({ length }, (_, at) => {
      const [x, y] = place(at);
      return html`<g><circle cx=${x} cy=${y} r="9" /><text x=${x} y=${y}>${at + 1}</text></g>`;
    })}
  </svg>`;
}

const Deadlock = ({ deadlock, name }) => html`
  <li>
    <${Cycle} length=${deadlock.cycle.length} />
    <div>
      <h3>${date(deadlock.atMs)}</h3>
      <ol>
        ${deadlock.cycle.map((wait) => {
          const isVictim = wait.sessionId === deadlock.victimSessionId && wait.owner === deadlock.victimOwner && wait.name === deadlock.name;
          return html`<li>
            ${name(wait.sessionId)} waited for <strong>${wait.name}</strong>, held by ${name(wait.holderSessionId)}${isVictim && html`; <em>this wait was aborted</em>`}
          </li>`;
        })}
      </ol>
    </div>
  </li>
`;

export function Deadlocks({ labels, who }) {
  const seen = useLive((signal) => locks('ListDeadlocks', {}, signal), '', PERIOD_MS);
  const found = seen.data?.deadlocks ?? [];
  const name = (id) => who(labels, id);
  return html`
    <h2>Deadlocks</h2>
    <${Problem} seen=${seen} />
    ${seen.data && found.length === 0 && html`<p>No recent deadlocks.</p>`}
    ${found.length > 0 && html`<p>${several(Number(seen.data.count), 'deadlock')} so far${found.length > SHOWN ? `; the last ${count(SHOWN)}:` : ':'}</p>`}
    <ul class="deadlocks">
      ${found.slice(0, SHOWN).map((deadlock) => html`<${Deadlock} key=${`${deadlock.atMs} ${deadlock.name}`} deadlock=${deadlock} name=${name} />`)}
    </ul>
  `;
}
