// How much of their memory quotas the tenants use. Changes are for `lockstepctl`.

import { html } from './view.js';
import { auth } from './calls.js';
import { Problem, Table, Usage } from './elements.js';
import { useLive } from './live.js';
import { bytes } from './words.js';

function Row({ of }) {
  const quota = Number(of.memoryBytes);
  const isMeasured = of.usedMemoryBytes !== undefined;
  return html`<tr>
    <th scope="row">${of.tenant}</th>
    <td>${isMeasured ? html`<${Usage} used=${Number(of.usedMemoryBytes)} total=${quota} mark=${quota} />` : `– of ${bytes(quota)}`}</td>
    <td class="code">${of.manager || '–'}</td>
  </tr>`;
}

/** The quotas, as `useLive` gives them. They need the right of the status, so they are asked for only if that `isAllowed`. */
export const useQuotas = (isAllowed, period) =>
  useLive(async (signal) => (isAllowed ? (await auth('ListQuotas', {}, signal)).quotas : []), isAllowed, period);

/** Nothing in a cluster without quotas. */
export function Quotas() {
  const seen = useQuotas(true);
  const quotas = seen.data ?? [];
  if (quotas.length === 0) return null;
  return html`
    <h2>Quotas</h2>
    <${Problem} seen=${seen} />
    <${Table} caption="Quotas" columns=${['Tenant', 'Memory', 'Managed by']}>
      ${quotas.map((of) => html`<${Row} key=${of.tenant} of=${of} />`)}
    <//>
  `;
}
