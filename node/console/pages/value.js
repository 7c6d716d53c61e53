// Bytes that users stored. They are shown as text or as a hex dump, never interpreted, and only up to a limit.

import { html, useState } from './view.js';
import { asText, bytes, fromBase64, fromHex, hex } from './words.js';

/** A hex dump is four times as long as its bytes. */
const MAX_DUMP_BYTES = 4_096;
/** Deeper JSON is not indented further, so that indenting cannot blow a value up. */
const MAX_INDENT = 16;
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s"{}[\],:]+/g;

/** Offset, sixteen bytes, and those of them that are printable ASCII. */
export function dump(raw) {
  const lines = [];
  for (let at = 0; at < raw.length; at += 16) {
    const row = raw.subarray(at, at + 16);
    const ascii = Array.from(row, (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '.')).join('');
    lines.push(`${at.toString(16).padStart(4, '0')}  ${hex(row, ' ').padEnd(47)}  ${ascii}`);
  }
  return lines.join('\n');
}

/** A JSON object or array with indentation, else nothing. By tokens: parsing it would round large numbers. */
export function indented(text) {
  try {
    if (!/^\s*[{[]/.test(text)) return undefined;
    JSON.parse(text);
  } catch {
    return undefined;
  }
  let depth = 0;
  const line = (step) => `\n${'  '.repeat(Math.min((depth += step), MAX_INDENT))}`;
  const write = (token) => {
    if (token === '{' || token === '[') return token + line(1);
    if (token === '}' || token === ']') return line(-1) + token;
    return token === ',' ? token + line(0) : token === ':' ? ': ' : token;
  };
  return text.match(JSON_TOKEN).map(write).join('');
}

/** Saves bytes under a type and name that no browser opens by itself. */
function save(base64) {
  const href = URL.createObjectURL(new Blob([fromBase64(base64)], { type: 'application/octet-stream' }));
  Object.assign(document.createElement('a'), { href, download: 'value.bin' }).click();
  setTimeout(() => URL.revokeObjectURL(href), 10_000);
}

/** `data`: the first bytes of a value of `size` bytes, in base64. `whole` loads all of it, for a download. */
export function Value({ data, size, whole, label }) {
  const [chosen, choose] = useState();
  const [fault, failed] = useState();
  const raw = fromBase64(data);
  const isCut = raw.length < Number(size);
  const text = asText(raw, isCut);
  const json = text !== undefined && indented(text);
  const views = [json && 'JSON', text !== undefined && 'Text', 'Hex'].filter(Boolean);
  const view = views.includes(chosen) ? chosen : views[0];
  const shown = view === 'Hex' ? raw.subarray(0, MAX_DUMP_BYTES) : raw;
  const download = async () => save(isCut ? await whole() : data);
  if (Number(size) === 0) return html`<p class="quiet">Empty.</p>`;
  return html`<div class="value">
    <div class="tools">
      <span>${text === undefined && 'Binary, '}${shown.length < Number(size) && `first ${bytes(shown.length)} of `}${bytes(size)}</span>
      ${views.length > 1 && views.map((one) => html`<button type="button" aria-pressed=${one === view} onClick=${() => choose(one)}>${one}</button>`)}
      <button type="button" onClick=${() => download().then(failed, failed)}>Download</button>
    </div>
    ${fault && html`<p class="problem" role="alert">${fault.message}.</p>`}
    <pre tabindex="0" role="group" aria-label=${label} class=${view === 'Hex' ? 'dump' : ''}>${view === 'Hex' ? dump(shown) : view === 'JSON' ? json : text}</pre>
  </div>`;
}

/** Most bytes of a value that is typed or edited here. */
export const MAX_EDITED_BYTES = 64 << 10;

/** Bytes for a text area, which knows only LF; nothing if it would change them. */
function editable(raw) {
  const text = asText(raw);
  const crlf = raw.includes(13);
  if (text === undefined || (crlf && /\r(?!\n)|(?<!\r)\n/.test(text))) return undefined;
  return { value: text.replaceAll('\r', ''), crlf };
}

/** The same bytes in the other encoding. */
function converted(values, encoding) {
  const raw = valueOf(values);
  const found = encoding === 'hex' ? { value: hex(raw, ' ') } : editable(raw);
  if (!found) throw new Error('This value is binary or has mixed line endings, so it can only be edited as hex');
  return found;
}

/** Form fields for a value: for these bytes, or for a new one. */
export function valueFields(label, raw) {
  const text = editable(raw ?? new Uint8Array());
  // People type the digits of a new value first, and then say that they are hex.
  const isTypedHex = (values) => !raw && values.encoding === 'text' && /^\s*([0-9a-f]{2}\s*)*$/i.test(values.value);
  const convert = (values, encoding) => (isTypedHex(values) ? {} : converted(values, encoding));
  return [
    { name: 'value', label, rows: 8, value: text?.value ?? hex(raw, ' ') },
    { name: 'encoding', label: 'Encoding', value: text ? 'text' : 'hex', options: [['text', 'Text (UTF-8)'], ['hex', 'Hex']], convert },
    { name: 'crlf', label: 'Lines of text end with CR LF', value: text?.crlf ?? false },
  ];
}

/** The value in those fields, if a shell command can show it. */
export const typedText = ({ value, encoding, crlf }) => (encoding === 'text' && !crlf ? value : undefined);

/** The bytes in those fields. */
export function valueOf({ value, encoding, crlf }) {
  const raw = encoding === 'hex' ? fromHex(value) : new TextEncoder().encode(crlf ? value.replaceAll('\n', '\r\n') : value);
  if (raw.length > MAX_EDITED_BYTES) throw new Error(`The console writes at most ${bytes(MAX_EDITED_BYTES)}: use lockstepctl`);
  return raw;
}
