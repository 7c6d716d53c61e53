// How each node is protected, and who may do what. Changes are for `lockstepctl`.

import { html } from './view.js';
import { auth, now } from './calls.js';
import { Nothing, Problem, Sign, Table } from './elements.js';
import { useLive } from './live.js';
import { count, date, span } from './words.js';

/** Users seldom change. */
const USERS_MS = 10_000;
/** Most users, and most roles, that are shown. */
const MAX_ROWS = 200;
/** A certificate that expires sooner should have been renewed. */
const SOON_MS = 7 * 86_400_000;

function Expiry({ at }) {
  const left = Number(at) - now();
  const level = left <= 0 ? 'down' : left < SOON_MS ? 'warning' : 'good';
  return html`<span class="state"><${Sign} level=${level} />${left > 0 ? `in ${span(left)}` : 'expired'} <small>${date(at)}</small></span>`;
}

const Protection = ({ of }) => html`
  <td class=${of.certificateSubject && 'code'}>${of.certificateSubject || 'TLS is off'}</td>
  <td>${of.certificateSubject ? html`<${Expiry} at=${of.certificateExpiresAtMs} />` : '–'}</td>
  <td>${of.authenticates ? 'required' : 'off'}</td>
  <td>${of.encryptionKeyId ? `key ${of.encryptionKeyId}` : 'off'}</td>
`;

export const Certificates = ({ status }) => html`
  <h2>Certificates</h2>
  <${Table} caption="Certificates" columns=${['Node', 'Certificate', 'Expires', 'Authentication', 'Encryption at rest']}>
    ${status.nodes.map(
      ({ nodeId, name, security }) => html`<tr key=${nodeId}>
        <th scope="row">${name}</th>
        ${security ? html`<${Protection} of=${security} />` : html`<td colspan="4">unknown</td>`}
      </tr>`,
    )}
  <//>
`;

const Lines = ({ of }) => html`<td class="code">${of.length === 0 ? '–' : of.map((line) => html`<div>${line}</div>`)}</td>`;

const rule = ({ service, verb, names }) => `${service} ${verb} ${names}`;
const token = ({ id, expiresAtMs }) => (expiresAtMs === '0' ? id : `${id} until ${date(expiresAtMs)}`);

/** Users or roles; `kind` is their command in `lockstepctl`. */
const Listed = ({ caption, kind, columns, all, cells }) => html`<${Table} caption=${caption} columns=${columns}>
  ${all.slice(0, MAX_ROWS).map((one) => html`<tr key=${one.name}><th scope="row">${one.name}</th>${cells(one).map((of) => html`<${Lines} of=${of} />`)}</tr>`)}
  ${all.length === 0 && html`<${Nothing} columns=${columns.length}>No ${kind}s. Create one with <code>lockstepctl ${kind} add NAME</code>.<//>`}
  ${all.length > MAX_ROWS && html`<${Nothing} columns=${columns.length}><code>lockstepctl ${kind} ls</code> shows all ${count(all.length)}.<//>`}
<//>`;

export function Users() {
  const seen = useLive((signal) => Promise.all([auth('ListUsers', {}, signal), auth('ListRoles', {}, signal)]), '', USERS_MS);
  const [{ users }, { roles }] = seen.data ?? [{}, {}];
  const cells = (user) => [user.roles, user.rules.map(rule), user.tokens.map(token), user.manager ? [user.manager] : []];
  return html`
    <h2>Users</h2>
    <${Problem} seen=${seen} />
    ${seen.data &&
    html`<${Listed} caption="Users" kind="user" columns=${['User', 'Roles', 'Direct rules', 'Tokens', 'Managed by']} all=${users} cells=${cells} />
      <h2>Roles</h2>
      <${Listed} caption="Roles" kind="role" columns=${['Role', 'Rules']} all=${roles} cells=${(role) => [role.rules.map(rule)]} />`}
  `;
}
