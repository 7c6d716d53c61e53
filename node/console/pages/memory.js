// Who takes the most memory on the node that answers, and how much of their quotas the tenants use.

import { html } from './view.js';
import { call } from './calls.js';
import { Nothing, Problem, Table, numbers } from './elements.js';
import { nameOf } from './health.js';
import { useLive } from './live.js';
import { Quotas } from './quotas.js';
import { to } from './route.js';
import { bytes, share } from './words.js';

function User({ kind, name }) {
  if (kind === 'locks') return html`<a href=${to('locks')}>all locks and sessions</a>`;
  return html`<a href=${kind === 'queue' ? to('queues', { queue: name }) : to('cache', { namespace: name })}>${name}</a>`;
}

const Size = ({ of, total }) => html`<td class="number">${bytes(of.bytes)}</td><td class="number">${share(of.bytes, Math.max(total, of.bytes))}</td>`;

const Rankings = ({ node, dataBytes, users, tenants }) => html`
  <p class="quiet">Estimates for the replicas of ${node}, whose data takes ${bytes(dataBytes)} in all. Queues and namespaces that you may not read are left out.</p>
  <${Table} caption="Largest users of memory" columns=${['Name', 'Kind', ...numbers('Memory', 'Share')]} class="narrow">
    ${users.length === 0 && html`<${Nothing} columns="4">Nothing takes memory yet.<//>`}
    ${users.map((one) => html`<tr><th scope="row"><${User} ...${one} /></th><td>${one.kind}</td><${Size} of=${one} total=${dataBytes} /></tr>`)}
  <//>
  ${tenants.length > 0 &&
  html`<h2>Largest tenants</h2>
    <${Table} caption="Largest tenants" columns=${['Tenant', ...numbers('Memory', 'Share')]} class="narrow">
      ${tenants.map((one) => html`<tr><th scope="row">${one.name}</th><${Size} of=${one} total=${dataBytes} /></tr>`)}
    <//>`}
`;

export function Memory({ status }) {
  const seen = useLive((signal) => call('memory', {}, signal));
  return html`
    <div>
      <h2>Largest users of memory</h2>
      <${Problem} seen=${seen} />
      ${seen.data && html`<${Rankings} ...${seen.data} node=${nameOf(status.nodes, seen.data.node)} />`}
    </div>
    <${Quotas} />
  `;
}
