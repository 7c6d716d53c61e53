// A Redis hash: its fields a page at a time, and one of them in full.

import { html, useState } from './view.js';
import { Act, Actions } from './act.js';
import { call } from './calls.js';
import { Nothing, Table } from './elements.js';
import { Value, valueFields, valueOf } from './value.js';
import { beginning, count, fromBase64, text, toBase64, toBytes } from './words.js';

const PAGE_SIZE = 20;
/** Most characters of a name or value in the table. */
const MAX_SHOWN = 200;

const short = (base64) => beginning(text(base64), MAX_SHOWN);

/** Only if the field still holds what is `expected`. */
async function write(change, done) {
  if ((await call('hash-field', change)).written) return done;
  throw new Error(`${'expected' in change ? 'The field has changed since you loaded it' : 'The field exists, or the hash no longer does'}. Refresh, then try again`);
}

export const addField = (hash) => ({
  label: 'Add field',
  title: `Add a field to ${short(hash.key)}`,
  fields: [{ name: 'name', label: 'Field', required: true, trim: true, wide: true }, ...valueFields('Value')],
  run: (values) => write({ ...hash, name: toBytes(values.name), value: toBase64(valueOf(values)) }, 'Added.'),
});

const editField = (hash, { name, value }) => ({
  label: 'Edit field',
  submit: 'Save',
  title: `Edit ${short(name)}`,
  fields: valueFields('Value', fromBase64(value)),
  run: (values) => write({ ...hash, name, expected: value, value: toBase64(valueOf(values)) }, 'Saved.'),
});

const removeField = (hash, { name, value }) => ({
  label: 'Delete field',
  title: `Delete ${short(name)}`,
  words: 'This cannot be undone. The key is deleted with its last field.',
  destroys: true,
  run: () => write({ ...hash, name, expected: value }, 'Deleted.'),
});

const Field = ({ hash, field }) => html`
  ${text(field.name).length > MAX_SHOWN && html`<${Value} label="Name" data=${field.name} size=${fromBase64(field.name).length} />`}
  <${Value} label="Value" data=${field.value} size=${fromBase64(field.value).length} />
  <${Actions}><${Act} act=${editField(hash, field)} /><${Act} act=${removeField(hash, field)} /><//>
`;

/** `hash`: its namespace and key. */
export function Hash({ hash, fields }) {
  const [{ filter, skip }, show] = useState({ filter: '', skip: 0 });
  const [chosen, choose] = useState();
  const found = filter ? fields.filter(({ name }) => text(name).includes(filter)) : fields;
  const first = skip < found.length ? skip : 0;
  const rows = found.slice(first, first + PAGE_SIZE);
  const turn = (words, to) => html`<button type="button" disabled=${to < 0 || to >= found.length} onClick=${() => show({ filter, skip: to })}>${words}</button>`;
  return html`
    ${(fields.length > PAGE_SIZE || filter) &&
    html`<label class="prefix"><span>Fields</span><input type="search" value=${filter} onInput=${(event) => show({ filter: event.target.value, skip: 0 })} placeholder="Filter by name" /></label>`}
    <${Table} caption="Fields" columns=${['Field', 'Value']} class="hash">
      ${rows.length === 0 && html`<${Nothing} columns="2">No field has “${filter}” in its name.<//>`}
      ${rows.map((field) => {
        const isOpen = field.name === chosen;
        return html`<tr key=${field.name}>
          <th scope="row" class="code"><button type="button" aria-expanded=${isOpen} onClick=${() => choose(isOpen ? undefined : field.name)}>${short(field.name) || '(empty)'}</button></th>
          <td class=${isOpen ? 'wrap' : 'code wrap'}>${isOpen ? html`<${Field} hash=${hash} field=${field} />` : short(field.value)}</td>
        </tr>`;
      })}
    <//>
    ${found.length > PAGE_SIZE &&
    html`<div class="actions">
      ${turn('Previous', first - PAGE_SIZE)}${turn('Next', first + PAGE_SIZE)}
      <span class="quiet">${count(first + 1)}–${count(first + rows.length)} of ${count(found.length)}</span>
    </div>`}
  `;
}
