// Who takes the most memory in the cluster, and how much of their quotas the tenants use.

import { html } from './view.js';
import { diagnostics } from './calls.js';
import { DIAGNOSTICS_MS, Incomplete, Name, kindOf } from './diagnostics.js';
import { Nothing, Problem, Table, numbers } from './elements.js';
import { useLive } from './live.js';
import { Quotas } from './quotas.js';
import { to } from './route.js';
import { bytes, share } from './words.js';

/** Those that matter fit on a screen. */
const ROWS = 20;
const QUESTION = { limit: ROWS, kinds: ['KIND_NAMESPACE', 'KIND_QUEUE', 'KIND_TENANT'], byMemory: true };

const Size = ({ of, total }) => html`<td class="number">${bytes(of.memoryBytes)}</td><td class="number">${share(of.memoryBytes, Math.max(total, of.memoryBytes))}</td>`;

function Rankings({ items, memoryBytes, lockMemoryBytes }) {
  const tenants = items.filter((one) => one.kind === 'KIND_TENANT');
  const locks = { kind: 'KIND_LOCKS', memoryBytes: lockMemoryBytes };
  const users = [...items.filter((one) => !tenants.includes(one)), locks]
    .filter((one) => one.memoryBytes > 0)
    .sort((a, b) => b.memoryBytes - a.memoryBytes)
    .slice(0, ROWS);
  const name = (one) => (one === locks ? html`<a href=${to('locks')}>all locks and sessions</a>` : html`<${Name} of=${one} />`);
  return html`
    <p class="quiet">Estimates for one copy of the cluster’s data, which takes ${bytes(memoryBytes)} in all. Queues and namespaces that you may not read are left out.</p>
    <${Table} caption="Largest users of memory" columns=${['Name', 'Kind', ...numbers('Memory', 'Share')]} class="narrow">
      ${users.length === 0 && html`<${Nothing} columns="4">Nothing takes memory yet.<//>`}
      ${users.map((one) => html`<tr><th scope="row">${name(one)}</th><td>${kindOf(one)}</td><${Size} of=${one} total=${memoryBytes} /></tr>`)}
    <//>
    ${tenants.length > 0 &&
    html`<h2>Largest tenants</h2>
      <${Table} caption="Largest tenants" columns=${['Tenant', ...numbers('Memory', 'Share')]} class="narrow">
        ${tenants.map((one) => html`<tr><th scope="row">${one.name}</th><${Size} of=${one} total=${memoryBytes} /></tr>`)}
      <//>`}
  `;
}

export function Memory() {
  const seen = useLive((signal) => diagnostics('ListLargest', QUESTION, signal), '', DIAGNOSTICS_MS);
  return html`
    <div>
      <h2>Largest users of memory</h2>
      <${Problem} seen=${seen} />
      <${Incomplete} of=${seen.data} />
      ${seen.data && html`<${Rankings} ...${seen.data} />`}
    </div>
    <${Quotas} />
  `;
}
