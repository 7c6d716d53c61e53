// A hash, set, sorted set, list or stream: its elements a page at a time, and one of them in full.

import { html, useState } from './view.js';
import { Act, Actions } from './act.js';
import { call } from './calls.js';
import { Nothing, Table } from './elements.js';
import { MAX_EDITED_BYTES, Value, valueFields, valueOf } from './value.js';
import { beginning, count, fromBase64, text, toBase64, toBytes } from './words.js';

const PAGE_SIZE = 20;
/** Most characters of a name or value in the table. */
const MAX_SHOWN = 200;

/** Most elements that are loaded at once; the filter sees only those. */
export const MAX_LOADED = 1_000;
/** `MAX_EDITED_BYTES` in base64, rounded up to whole groups. */
const MAX_SHOWN_BASE64 = Math.ceil(MAX_EDITED_BYTES / 3) * 4;

const KINDS = {
  VALUE_KIND_HASH: { name: 'hash', caption: 'Fields', columns: ['Field', 'Value'], head: ({ field }) => short(field) || '(empty)' },
  VALUE_KIND_SET: { name: 'set', caption: 'Members', columns: ['No.', 'Member'], head: ({ index }) => index + 1 },
  VALUE_KIND_SORTED_SET: { name: 'sorted set', caption: 'Members', columns: ['Score', 'Member'], head: ({ score }) => score },
  VALUE_KIND_LIST: { name: 'list', caption: 'Items', columns: ['Index', 'Value'], head: ({ index }) => index },
  VALUE_KIND_STREAM: { name: 'stream', caption: 'Entries', columns: ['ID', 'Fields'], head: ({ id }) => id },
};

export const kindName = (kind) => KINDS[kind]?.name ?? 'string';

const short = (base64) => beginning(text(base64), MAX_SHOWN);

/** A stream's entry, with its fields as one value for the table and the filter. */
export function entryAsElement({ id, fields }) {
  const pairs = fields.flatMap((name, at) => (at % 2 === 0 ? [{ name, value: fields[at + 1] ?? '' }] : []));
  return { id, pairs, value: toBytes(pairs.map(({ name, value }) => `${text(name)}: ${text(value)}`).join(', ')) };
}

/** Only if the field still holds what is `expected`. */
async function write(change, done) {
  if ((await call('hash-field', change)).written) return done;
  throw new Error(`${'expected' in change ? 'The field has changed since you loaded it' : 'The field exists, or the hash no longer does'}. Refresh, then try again`);
}

export const addField = (hash) => ({
  label: 'Add field',
  needs: ['cache', 'use', hash.namespace],
  title: `Add a field to ${short(hash.key)}`,
  fields: [{ name: 'name', label: 'Field', required: true, wide: true }, ...valueFields('Value')],
  run: (values) => write({ ...hash, name: toBytes(values.name), value: toBase64(valueOf(values)) }, 'Added.'),
});

const editField = (hash, { field: name, value }) => ({
  label: 'Edit field',
  needs: ['cache', 'use', hash.namespace],
  submit: 'Save',
  title: `Edit ${short(name)}`,
  fields: valueFields('Value', fromBase64(value)),
  run: (values) => write({ ...hash, name, expected: value, value: toBase64(valueOf(values)) }, 'Saved.'),
});

const removeField = (hash, { field: name, value }) => ({
  label: 'Delete field',
  needs: ['cache', 'use', hash.namespace],
  title: `Delete ${short(name)}`,
  words: 'This cannot be undone. The key is deleted with its last field.',
  destroys: true,
  run: () => write({ ...hash, name, expected: value }, 'Deleted.'),
});

const Part = ({ label, data }) => html`<${Value} label=${label} data=${data.slice(0, MAX_SHOWN_BASE64)} size=${atob(data).length} whole=${() => data} />`;

/** `hash`: the namespace and key, if the element is a field. */
const Element = ({ hash, element }) => html`
  ${hash && text(element.field).length > MAX_SHOWN && html`<${Part} label="Name" data=${element.field} />`}
  ${element.pairs
    ? element.pairs.slice(0, MAX_LOADED).map(({ name, value }) => html`<p class="quiet">${short(name)}</p><${Part} label=${short(name) || '(empty)'} data=${value} />`)
    : html`<${Part} label="Value" data=${element.value} />`}
  ${hash && atob(element.value).length <= MAX_EDITED_BYTES &&
  html`<${Actions}><${Act} act=${editField(hash, element)} /><${Act} act=${removeField(hash, element)} /><//>`}
`;

/** `asked`: its namespace and key. `loaded`: an answer of GetElements, with its `offset`. `load` asks for another offset. */
export function Collection({ asked, loaded, load }) {
  const [{ filter, skip }, show] = useState({ filter: '', skip: 0 });
  const [chosen, choose] = useState();
  const { name, caption, columns, head } = KINDS[loaded.kind];
  const hash = name === 'hash' && asked;
  const all = loaded.elements.map((element, at) => ({ ...element, index: loaded.offset + at }));
  const found = filter ? all.filter(({ field, value }) => text(hash ? field : value).includes(filter)) : all;
  const first = skip < found.length ? skip : 0;
  const rows = found.slice(first, first + PAGE_SIZE);
  const [before, total] = filter ? [0, found.length] : [loaded.offset, Number(loaded.length)];
  const go = (to) => (to >= 0 && to < found.length ? show({ filter, skip: to }) : load(Math.max(before + to, 0)));
  const turn = (words, to, disabled) => html`<button type="button" disabled=${disabled} onClick=${() => go(to)}>${words}</button>`;
  const placeholder = all.length < Number(loaded.length) ? `Filter ${count(loaded.offset + 1)}–${count(loaded.offset + all.length)}` : 'Filter';
  return html`
    ${(all.length > PAGE_SIZE || filter) &&
    html`<label class="prefix"><span>${caption}</span><input type="search" value=${filter} onInput=${(event) => show({ filter: event.target.value, skip: 0 })} placeholder=${placeholder} /></label>`}
    <${Table} caption=${caption} columns=${columns} class="collection">
      ${rows.length === 0 && html`<${Nothing} columns="2">${filter ? `None of the ${count(all.length)} loaded has “${filter}”.` : 'No entries.'}<//>`}
      ${rows.map((element) => {
        const id = hash ? element.field : element.index;
        const isOpen = id === chosen;
        return html`<tr key=${id}>
          <th scope="row" class="code"><button type="button" aria-expanded=${isOpen} onClick=${() => choose(isOpen ? undefined : id)}>${head(element)}</button></th>
          <td class=${isOpen ? 'wrap' : 'code wrap'}>${isOpen ? html`<${Element} hash=${hash} element=${element} />` : short(element.value)}</td>
        </tr>`;
      })}
    <//>
    ${total > rows.length &&
    html`<div class="actions">
      ${turn('Previous', first - PAGE_SIZE, before + first === 0)}${turn('Next', first + rows.length, before + first + rows.length >= total)}
      <span class="quiet">${count(before + first + 1)}–${count(before + first + rows.length)} of ${count(total)}</span>
    </div>`}
  `;
}
