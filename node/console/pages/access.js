// The first page of a user who may not see the cluster's health: what they may use instead.

import { html } from './view.js';
import { Nothing, Table } from './elements.js';
import { to } from './route.js';

/** By service. Each of these lists shows what the caller may read. */
const PAGES = { lock: ['Locks', 'Jobs'], queue: ['Queues', 'Topics', 'Schedules'], cache: ['Cache'] };
const pagesOf = (service) => (service === '*' ? Object.values(PAGES).flat() : (PAGES[service] ?? []));

export const Access = ({ caller }) => {
  const { name, rules = [] } = caller;
  return html`
    <h2>Rights of ${name}</h2>
    <${Table} caption="Your rights" columns=${['Service', 'Verb', 'Names', 'Go to']} class="narrow">
      ${rules.length === 0 && html`<${Nothing} columns="4">No rule applies to you. An administrator adds one with <code>lockstepctl user add</code>.<//>`}
      ${rules.map(
        ({ service, verb, names }) => html`<tr>
          <td>${service}</td>
          <td>${verb}</td>
          <td class="code">${names}</td>
          <td>${pagesOf(service).map((page, place) => html`${place > 0 && ', '}<a href=${to(page.toLowerCase())}>${page}</a>`)}</td>
        </tr>`,
      )}
    <//>
    <p class="quiet">To see the cluster’s health here, you need <code>cluster read *</code>.</p>
  `;
};
