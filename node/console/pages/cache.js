// What the cache does on this node, what namespaces hold, and who has a key.

import { html, useRef } from './view.js';
import { cache } from './calls.js';
import { Chart } from './chart.js';
import { Details, Figure, Nothing, Problem, Table } from './elements.js';
import { useLive } from './live.js';
import { to } from './route.js';
import { bytes, constant, count, share, span, toBytes } from './words.js';

const PAGE_SIZE = 25;
/** Each namespace is asked of every shard. */
const SIZES_MS = 10_000;
const STATES = ['modified', 'exclusive', 'shared', 'invalid'];

const POLICIES = {
  WRITE_POLICY_BACK_LOCAL: 'back, answered before it is committed',
  WRITE_POLICY_THROUGH: 'through',
};

function whenFull({ maxBytes = '0', eviction }) {
  if (maxBytes === '0') return 'no limit';
  return `${eviction === 'EVICTION_LRU' ? 'evicts (LRU)' : 'refuses'} at ${bytes(maxBytes)} a shard`;
}

function Activity({ seen }) {
  const before = useRef();
  const of = seen.data;
  if (!of) return null;
  if (before.current?.of !== of) before.current = { of, last: before.current?.of };
  const { last } = before.current;
  const [hits, misses] = [Number(of.hits), Number(of.misses)];
  const lately = last && [hits - Number(last.hits), misses - Number(last.misses)];
  const lines = Object.fromEntries(of.lines.map((line) => [constant(line.state, 'LINE_STATE_'), Number(line.keys)]));
  const total = STATES.reduce((sum, state) => sum + (lines[state] ?? 0), 0);
  return html`
    <h2>In the memory of ${of.node}</h2>
    <dl class="figures">
      <${Figure} name="Answered from memory" value=${share(hits, hits + misses)} note=${lately && lately[0] + lately[1] > 0 && `${share(lately[0], lately[0] + lately[1])} just now`} />
      <${Figure} name="Reads from memory" value=${count(hits)} />
      <${Figure} name="Asked another node" value=${count(misses)} />
      <${Figure} name="Writes" value=${count(of.writes)} note=${`in ${count(of.writeBacks)} commits`} />
      <${Figure} name="Taken back by others" value=${count(of.recalls)} />
      <${Figure} name="Memory" value=${bytes(of.bytes)} note=${Number(of.evictions) > 0 && `${count(of.evictions)} keys made room`} />
    </dl>
    <div class="charts">
      <${Chart} title="Answers a second" counters at=${seen.at} lines=${{ 'from memory': hits, 'from another node': misses }} />
      <${Chart} title="Changes a second" counters at=${seen.at} lines=${{ writes: Number(of.writes), 'taken back': Number(of.recalls) }} />
    </div>
    <${Table} caption="Keys by state" columns=${['State', { name: 'Keys', number: true }, { name: 'Share', number: true }, 'Meaning']}>
      ${[
        ['modified', 'this node has it alone, and a write is under way'],
        ['exclusive', 'this node has it alone, and all is committed'],
        ['shared', 'other nodes may read it too'],
        ['invalid', 'a copy that may not be used at present'],
      ].map(
        ([state, meaning]) => html`<tr>
          <th scope="row">${state}</th>
          <td class="number">${count(lines[state] ?? 0)}</td>
          <td class="number">${share(lines[state] ?? 0, total)}</td>
          <td>${meaning}</td>
        </tr>`,
      )}
    <//>
  `;
}

function Namespaces({ at }) {
  const { after = '' } = at;
  const load = async (signal) => {
    const page = await cache('ListNamespaces', { pageSize: PAGE_SIZE, pageToken: after }, signal);
    const sizes = page.namespaces.map((one) => cache('GetNamespace', { name: one.name }, signal).catch(() => undefined));
    return { ...page, sizes: await Promise.all(sizes) };
  };
  const seen = useLive(load, after, SIZES_MS);
  const { namespaces = [], sizes = [], nextPageToken: next } = seen.data ?? {};
  return html`
    <h2>Namespaces</h2>
    <${Problem} seen=${seen} />
    <${Table} caption="Namespaces" columns=${['Namespace', { name: 'Keys', number: true }, { name: 'Size', number: true }, 'Writes go', 'Values live', 'When full']}>
      ${seen.data && namespaces.length === 0 && html`<${Nothing} columns="6">There is no namespace. <code>lockstepctl cache ns create NAME</code> makes one.<//>`}
      ${namespaces.map(
        (one, place) => html`<tr key=${one.name}>
          <th scope="row">${one.name}</th>
          <td class="number">${sizes[place] ? count(sizes[place].keys) : '–'}</td>
          <td class="number">${sizes[place] ? bytes(sizes[place].bytes) : '–'}</td>
          <td>${POLICIES[one.settings.writePolicy] ?? 'back'}</td>
          <td>${one.settings.defaultTtlMs === '0' ? 'for ever' : span(one.settings.defaultTtlMs)}</td>
          <td>${whenFull(one.settings)}</td>
        </tr>`,
      )}
    <//>
    ${(after || next) &&
    html`<nav class="pager" aria-label="Pages of namespaces">
      ${after && html`<a href=${to('cache', { ...at, after: '' })}>First page</a>`}
      ${next && html`<a href=${to('cache', { ...at, after: next })}>Next ${PAGE_SIZE}</a>`}
    </nav>`}
  `;
}

/** Who has a key, and in which state. */
function Key({ at }) {
  const asked = { namespace: at.namespace, key: toBytes(at.key) };
  const seen = useLive((signal) => cache('Inspect', asked, signal));
  const of = seen.data;
  const state = (name) => constant(name, 'LINE_STATE_') || '–';
  return html`<${Details} title="${at.namespace} / ${at.key}" close=${to('cache', { after: at.after })}>
    <${Problem} seen=${seen} />
    ${of &&
    html`<dl class="facts">
        <dt>value</dt><dd>${of.hasValue ? bytes(of.valueBytes) : 'none'}</dd>
        <dt>home</dt><dd>${of.home}, which leads shard ${of.shard}</dd>
      </dl>
      <${Table} caption="The key on each node" columns=${['Node', 'State', 'As its home has it']}>
        ${of.lines.map((line) => html`<tr><th scope="row">${line.node}</th><td>${state(line.state)}</td><td>${state(line.directory)}</td></tr>`)}
      <//>`}
  <//>`;
}

function Finder({ at }) {
  const find = (event) => {
    event.preventDefault();
    const form = new FormData(event.target);
    location.hash = to('cache', { after: at.after, namespace: form.get('namespace'), key: form.get('key') });
  };
  return html`<form class="finder" onSubmit=${find}>
    <h2>Who has a key?</h2>
    <label><span>Namespace</span><input name="namespace" required maxlength="255" defaultValue=${at.namespace ?? ''} autocomplete="off" spellcheck="false" /></label>
    <label><span>Key</span><input name="key" required maxlength="1024" defaultValue=${at.key ?? ''} autocomplete="off" spellcheck="false" /></label>
    <button>Look</button>
  </form>`;
}

export function CachePage({ at }) {
  const seen = useLive((signal) => cache('GetActivity', {}, signal));
  const chosen = at.namespace && at.key;
  return html`
    <div class=${chosen ? 'beside' : ''}>
      <div>
        <${Problem} seen=${seen} />
        <${Activity} seen=${seen} />
        <${Namespaces} at=${at} />
        <${Finder} key=${`${at.namespace}/${at.key}`} at=${at} />
      </div>
      ${chosen && html`<${Key} key=${`${at.namespace}/${at.key}`} at=${at} />`}
    </div>
  `;
}
