// One key of the cache: its value and TTL, and which nodes have a copy.

import { html, useState } from './view.js';
import { Act, Actions, NeedsSignIn } from './act.js';
import { editValue, removeKey, setTtl } from './cache_actions.js';
import { cache, cachedValue, isSignedIn } from './calls.js';
import { Collection, MAX_LOADED, addField, entryAsElement, kindName } from './collection.js';
import { Details, Problem, Refresh, Table } from './elements.js';
import { Groups } from './groups.js';
import { ONCE, useLive } from './live.js';
import { to } from './route.js';
import { MAX_EDITED_BYTES, Value } from './value.js';
import { beginning, bytes, constant, count, fromBase64, fromHex, span, text, toBase64, toBytes } from './words.js';

/** The Redis port takes longer keys than `Get`, `Inspect` and the calls that write. */
const MAX_KEY_BYTES = 1_024;

async function loadElements(asked, offset, signal) {
  const page = await cache('GetElements', { ...asked, offset, pageSize: MAX_LOADED, acceptsStream: true }, signal);
  const isStream = kindName(page.kind) === 'stream';
  const elements = isStream ? page.entries.map(entryAsElement) : page.elements;
  // Only a stream can be empty.
  if (elements.length > 0 || (isStream && offset === 0)) return { found: { ...page, elements, offset } };
  // It has shrunk, or is gone.
  return offset > 0 ? loadElements(asked, 0, signal) : {};
}

/** Loaded once: each read is audited. */
function Content({ asked, close, isLong }) {
  const [offset, setOffset] = useState(0);
  const load = async (signal) => {
    const value = await cachedValue(asked, signal);
    return value.found?.isCollection ? loadElements(asked, offset, signal) : value;
  };
  const seen = useLive(load, offset, ONCE);
  const found = seen.data?.found;
  const whole = async () => {
    if (isLong) throw new Error('Only a Redis client can read the whole value of so long a key');
    const { value } = await cache('Get', asked);
    if (value === undefined) throw new Error('The key no longer exists');
    return value;
  };
  return html`
    <${Problem} seen=${seen} />
    ${seen.data && !found && html`<p>This key does not exist.</p>`}
    ${found &&
    html`<dl class="facts">
        <dt>Type</dt><dd>${kindName(found.kind)}</dd>
        ${found.elements && html`<dt>Length</dt><dd>${count(found.length)}</dd>`}
        <dt>TTL</dt><dd>${found.ttlMs === null ? 'unknown' : found.ttlMs > 0 ? span(found.ttlMs - (Date.now() - seen.at)) : 'none'}</dd>
      </dl>
      ${found.elements ? html`<${Collection} key=${found.offset} asked=${asked} loaded=${found} load=${setOffset} />` : html`<${Value} label="Value" data=${found.value} size=${found.bytes} whole=${whole} />`}
      ${kindName(found.kind) === 'stream' && html`<${Groups} asked=${asked} />`}`}
    <${Actions}>
      <${Refresh} />
      ${found && !isLong && !found.elements && found.bytes <= MAX_EDITED_BYTES && html`<${Act} act=${editValue(asked, found)} />`}
      ${kindName(found?.kind) === 'hash' && html`<${Act} act=${addField(asked)} />`}
      ${found && !isLong && html`<${Act} act=${setTtl(asked)} /><${Act} act=${removeKey(asked, close)} />`}
    <//>
  `;
}

function Copies({ asked }) {
  const seen = useLive((signal) => cache('Inspect', asked, signal));
  const of = seen.data;
  const state = (name) => constant(name, 'LINE_STATE_') || '–';
  return html`
    <h3>Coherence</h3>
    <${Problem} seen=${seen} />
    ${of &&
    html`<dl class="facts">
        <dt>Committed size</dt><dd>${of.hasValue ? bytes(of.valueBytes) : 'no value'}</dd>
        <dt>Home node</dt><dd>${of.home}, leader of shard ${of.shard}</dd>
      </dl>
      <${Table} caption="The key on each node" columns=${['Node', 'MESI state', 'Directory state']}>
        ${of.lines.map((line) => html`<tr><th scope="row">${line.node}</th><td>${state(line.state)}</td><td>${state(line.directory)}</td></tr>`)}
      <//>`}
  `;
}

/** The key that an address names, in base64; empty if there is none. */
export function chosenKey({ key = '', hex = '' }) {
  return /^([0-9a-f]{2})+$/.test(hex) ? toBase64(fromHex(hex)) : toBytes(key);
}

export function Key({ at }) {
  const asked = { namespace: at.namespace, key: chosenKey(at) };
  const close = to('cache', { ...at, key: '', hex: '' });
  const { length } = fromBase64(asked.key);
  const isLong = length > MAX_KEY_BYTES;
  return html`<${Details} title=${isLong ? beginning(text(asked.key), 200) : text(asked.key)} close=${close}>
    ${isSignedIn() ? html`<${Content} asked=${asked} close=${close} isLong=${isLong} />` : html`<${NeedsSignIn} what="see its value" />`}
    ${isLong
      ? html`<h3>Key</h3>
          <p class="quiet">Only a Redis client can replace or delete a key of over ${count(MAX_KEY_BYTES)} bytes.</p>
          <${Value} label="Key" data=${asked.key} size=${length} />`
      : html`<${Copies} asked=${asked} />`}
  <//>`;
}
