// The cache's namespaces, and what it does on this node.

import { html, useRef } from './view.js';
import { Act, Actions } from './act.js';
import { WRITE_POLICY, createNamespace } from './cache_actions.js';
import { cache } from './calls.js';
import { Chart } from './chart.js';
import { Figure, Nothing, Pager, Problem, Table, numbers } from './elements.js';
import { ONCE, useLive } from './live.js';
import { Namespace } from './namespace.js';
import { to } from './route.js';
import { bytes, constant, count, share, span } from './words.js';

const PAGE_SIZE = 25;
/** Each namespace is asked of every shard. */
const SIZES_MS = 10_000;
const STATES = [
  ['modified', 'only this node has it, with an uncommitted write'],
  ['exclusive', 'only this node has it, and it is committed'],
  ['shared', 'other nodes may have it too'],
  ['invalid', 'the copy cannot be used now'],
];

function whenFull({ maxBytes = '0', eviction }) {
  if (maxBytes === '0') return 'no limit';
  return `${eviction === 'EVICTION_LRU' ? 'evicts (LRU)' : 'rejects writes'} at ${bytes(maxBytes)} per shard`;
}

/** On request only: the node has to look at every key in its memory. */
function States() {
  const seen = useLive((signal) => cache('GetActivity', {}, signal), '', ONCE);
  if (!seen.data) return html`<${Problem} seen=${seen} />`;
  const lines = Object.fromEntries(seen.data.lines.map((line) => [constant(line.state, 'LINE_STATE_'), Number(line.keys)]));
  const total = STATES.reduce((sum, [state]) => sum + (lines[state] ?? 0), 0);
  return html`<${Table} caption="Keys by MESI state" columns=${['MESI state', ...numbers('Keys', 'Share'), 'Meaning']}>
    ${STATES.map(
      ([state, meaning]) => html`<tr>
        <th scope="row">${state}</th>
        <td class="number">${count(lines[state] ?? 0)}</td>
        <td class="number">${share(lines[state] ?? 0, total)}</td>
        <td>${meaning}</td>
      </tr>`,
    )}
  <//>`;
}

function Activity({ at }) {
  const seen = useLive((signal) => cache('GetActivity', { countersOnly: true }, signal));
  const before = useRef();
  const of = seen.data;
  if (!of) return html`<${Problem} seen=${seen} />`;
  if (before.current?.of !== of) before.current = { of, last: before.current?.of };
  const { last } = before.current;
  const [hits, misses] = [Number(of.hits), Number(of.misses)];
  const lately = last && [hits - Number(last.hits), misses - Number(last.misses)];
  return html`
    <h2>Local cache of ${of.node}</h2>
    <${Problem} seen=${seen} />
    <dl class="figures">
      <${Figure} name="Hit rate" value=${share(hits, hits + misses)} note=${lately && lately[0] + lately[1] > 0 && `${share(lately[0], lately[0] + lately[1])} now`} />
      <${Figure} name="Hits" value=${count(hits)} />
      <${Figure} name="Misses" value=${count(misses)} />
      <${Figure} name="Writes" value=${count(of.writes)} note=${`in ${count(of.writeBacks)} commits`} />
      <${Figure} name="Invalidations" value=${count(of.recalls)} />
      <${Figure} name="Memory" value=${bytes(of.bytes)} note=${Number(of.evictions) > 0 && `${count(of.evictions)} evictions`} />
    </dl>
    <div class="charts">
      <${Chart} title="Lookups per second" counters at=${seen.at} lines=${{ hits, misses }} />
      <${Chart} title="Changes per second" counters at=${seen.at} lines=${{ writes: Number(of.writes), invalidations: Number(of.recalls) }} />
    </div>
    ${at.states ? html`<${States} />` : html`<p><a href=${to('cache', { ...at, states: 1 })}>Count keys by MESI state</a></p>`}
  `;
}

function Namespaces({ at }) {
  const { after = '' } = at;
  const load = async (signal) => {
    const page = await cache('ListNamespaces', { pageSize: PAGE_SIZE, pageToken: after, readableOnly: true }, signal);
    const sizes = page.namespaces.map((one) => cache('GetNamespace', { name: one.name }, signal).catch(() => undefined));
    return { ...page, sizes: await Promise.all(sizes) };
  };
  const seen = useLive(load, after, SIZES_MS);
  const { namespaces = [], sizes = [], nextPageToken } = seen.data ?? {};
  return html`
    <div class="bar"><h2>Namespaces</h2><${Actions}><${Act} act=${createNamespace()} /><//></div>
    <${Problem} seen=${seen} />
    <${Table} caption="Namespaces" columns=${['Namespace', ...numbers('Keys', 'Payload'), 'Write policy', 'Default TTL', 'When full']}>
      ${seen.data && namespaces.length === 0 && html`<${Nothing} columns="6">No namespaces. Create one with <code>lockstepctl cache ns create NAME</code>.<//>`}
      ${namespaces.map(
        (one, place) => html`<tr key=${one.name}>
          <th scope="row"><a href=${to('cache', { namespace: one.name })}>${one.name}</a></th>
          <td class="number">${sizes[place] ? count(sizes[place].keys) : '–'}</td>
          <td class="number">${sizes[place] ? bytes(sizes[place].bytes) : '–'}</td>
          <td>${WRITE_POLICY.show(one.settings.writePolicy)}</td>
          <td>${one.settings.defaultTtlMs === '0' ? 'none' : span(one.settings.defaultTtlMs)}</td>
          <td>${whenFull(one.settings)}</td>
        </tr>`,
      )}
    <//>
    <${Pager} label="Pages of namespaces" page="cache" at=${at} next=${nextPageToken} size=${PAGE_SIZE} />
  `;
}

export const CachePage = ({ at }) => (at.namespace ? html`<${Namespace} key=${at.namespace} at=${at} />` : html`<${Namespaces} at=${at} /><${Activity} at=${at} />`);
