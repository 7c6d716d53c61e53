// One namespace of the cache: its keys by prefix, a page at a time.

import { html } from './view.js';
import { Act, Actions, NeedsSignIn } from './act.js';
import { NAMESPACE_SETTINGS, addKey, editNamespace, keyAddress, removeNamespace } from './cache_actions.js';
import { cache, isSignedIn } from './calls.js';
import { kindName } from './collection.js';
import { Figure, Nothing, Pager, Prefix, Problem, Refresh, Table, Title, numbers } from './elements.js';
import { Key, chosenKey } from './key.js';
import { ONCE, useLive } from './live.js';
import { replace, to } from './route.js';
import { Settings } from './settings.js';
import { bytes, count, span, text, toBytes } from './words.js';

const PAGE_SIZE = 50;

/** Loaded once: each scan is audited, and makes all nodes commit their pending writes. */
function Keys({ at }) {
  const { namespace, prefix = '', after = '' } = at;
  const asked = { namespace, prefix: toBytes(prefix), pageSize: PAGE_SIZE, pageToken: after, keysOnly: true };
  const seen = useLive((signal) => cache('Scan', asked, signal), JSON.stringify(asked), ONCE);
  const { entries = [], nextPageToken } = seen.data ?? {};
  const chosen = chosenKey(at);
  return html`
    <div class="bar">
      <${Prefix} label="Keys" example="user:" value=${prefix} onChange=${(typed) => replace('cache', { ...at, prefix: typed, after: '' })} />
      <${Actions}><${Refresh} /><//>
    </div>
    <${Problem} seen=${seen} />
    <${Table} caption="Keys" columns=${['Key', 'Type', ...numbers('Size', 'TTL')]}>
      ${seen.data && entries.length === 0 && html`<${Nothing} columns="4">${prefix ? `No key starts with “${prefix}”.` : 'No keys.'}<//>`}
      ${entries.map(
        (one) => html`<tr key=${one.key} aria-current=${one.key === chosen ? 'true' : undefined}>
          <th scope="row"><a href=${to('cache', { ...at, ...keyAddress(one.key) })}>${text(one.key)}</a></th>
          <td>${kindName(one.kind)}${one.length > 0 && ` (${count(one.length)})`}</td>
          <td class="number">${bytes(one.valueBytes)}</td>
          <td class="number">${one.ttlMs === '0' ? '–' : span(one.ttlMs - (Date.now() - seen.at))}</td>
        </tr>`,
      )}
    <//>
    <${Pager} label="Pages of keys" page="cache" at=${at} next=${nextPageToken} size=${PAGE_SIZE} />
  `;
}

/** Where keys cannot be listed. */
function Finder({ at }) {
  const find = (event) => {
    event.preventDefault();
    location.hash = to('cache', { namespace: at.namespace, key: new FormData(event.target).get('key') });
  };
  return html`<form class="finder" onSubmit=${find}>
    <label><span>Key</span><input name="key" required maxlength="1024" defaultValue=${at.key ?? ''} autocomplete="off" spellcheck="false" /></label>
    <button>Look up</button>
  </form>`;
}

export function Namespace({ at }) {
  const seen = useLive((signal) => cache('GetNamespace', { name: at.namespace }, signal));
  const { namespace, keys, bytes: size, redis } = seen.data ?? {};
  const chosen = chosenKey(at);
  return html`
    <${Title} parent="Cache" back=${to('cache')} name=${at.namespace} hasDetails=${chosen !== ''}>
      ${namespace && html`<${Actions}><${Act} act=${addKey(at)} /><${Act} act=${editNamespace(namespace)} /><${Act} act=${removeNamespace(namespace)} /><//>`}
    <//>
    <${Problem} seen=${seen} />
    ${namespace &&
    html`<div class="beside halves">
      <div>
        <dl class="figures"><${Figure} name="Keys" value=${count(keys)} /><${Figure} name="Payload" value=${bytes(size)} /></dl>
        ${redis?.failure && html`<p class="problem">${redis.failure.message}.</p>`}
        ${redis && html`<p class="quiet">Only the Redis behind this namespace knows all its keys. List them there.</p>`}
        ${!redis && !isSignedIn() && html`<${NeedsSignIn} what="browse keys" />`}
        ${redis || !isSignedIn() ? html`<${Finder} key=${chosen} at=${at} />` : html`<${Keys} at=${at} />`}
      </div>
      ${chosen
        ? html`<${Key} key=${chosen} at=${at} />`
        : html`<div>
            <h2>Settings</h2>
            <${Settings} all=${NAMESPACE_SETTINGS} of=${namespace.settings}>${namespace.manager && html`<dt>Managed by</dt><dd>${namespace.manager}</dd>`}<//>
          </div>`}
    </div>`}
  `;
}
