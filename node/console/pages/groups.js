// The consumer groups of a stream.

import { html } from './view.js';
import { call } from './calls.js';
import { Nothing, Problem, Table, numbers } from './elements.js';
import { ONCE, useLive } from './live.js';
import { count, fromHex, text, toBase64 } from './words.js';

/** Loaded once: each read is audited. `asked`: the stream's namespace and key. */
export function Groups({ asked }) {
  const seen = useLive((signal) => call('stream-groups', asked, signal), '', ONCE);
  const { groups = [], count: all = 0 } = seen.data ?? {};
  return html`
    <h3>Consumer groups</h3>
    <${Problem} seen=${seen} />
    <${Table} caption="Consumer groups" class="collection" columns=${['Group', ...numbers('Consumers', 'Pending', 'Unread'), 'Last delivered']}>
      ${seen.data && all === 0 && html`<${Nothing} columns="5">No groups.<//>`}
      ${groups.map(
        (group) => html`<tr key=${group.name}>
          <th scope="row">${text(toBase64(fromHex(group.name)))}</th>
          <td class="number">${count(group.consumers)}</td>
          <td class="number">${count(group.pending)}</td>
          <td class="number">${group.lag === undefined ? 'unknown' : count(group.lag)}</td>
          <td class="code">${group.lastDeliveredId}</td>
        </tr>`,
      )}
      ${all > groups.length && html`<${Nothing} columns="5"><code>XINFO GROUPS</code> lists all ${count(all)}.<//>`}
    <//>
  `;
}
