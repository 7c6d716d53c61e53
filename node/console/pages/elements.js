// What several pages are made of.

import { useKeys } from './keys.js';
import { reloadAll } from './live.js';
import { to } from './route.js';
import { html, useRef, useState } from './view.js';
import { bytes, clock, span } from './words.js';

const SHAPES = {
  good: html`<circle cx="8" cy="8" r="7" /><path d="m4.8 8.3 2.2 2.2 4.2-4.6" />`,
  busy: html`<circle cx="8" cy="8" r="7" /><path d="M8 4.2V8l2.6 1.8" />`,
  warning: html`<path class="solid" d="M8 1.5 15.2 14.4H.8z" /><path d="M8 6v4M8 12v.4" />`,
  down: html`<path class="solid" d="M5.1 1h5.8L15 5.1v5.8L10.9 15H5.1L1 10.9V5.1z" /><path d="m5.5 5.5 5 5m0-5-5 5" />`,
};

const LEVELS = { good: 'Healthy', busy: 'Changing', warning: 'Degraded', down: 'Unavailable' };

/** In a word, how the cluster is by what was found. */
export const inAWord = (finding) => finding.label ?? LEVELS[finding.level];

/** A sign of how bad something is; always beside words that say so. */
export const Sign = ({ level }) =>
  html`<svg class="sign ${level}" viewBox="0 0 16 16" width="16" height="16" aria-hidden="true">${SHAPES[level]}</svg>`;

/** A command to copy. */
export function Command({ line }) {
  const [copied, set] = useState(false);
  const copy = async () => {
    await navigator.clipboard?.writeText(line);
    set(true);
    setTimeout(() => set(false), 1_500);
  };
  return html`<span class="command"
    ><code>${line}</code
    >${navigator.clipboard && html`<button type="button" onClick=${copy}>${copied ? 'Copied' : 'Copy'}</button>`}</span
  >`;
}

/** Why there is nothing to show, or nothing new. The style sheet greys out the old data that follow it. */
export function Problem({ seen }) {
  if (!seen.fault) return null;
  const { code, message } = seen.fault;
  const since = seen.at ? ` Showing data from ${clock(seen.at)}.` : '';
  return html`<p class=${since ? 'problem stale' : 'problem'}><${Sign} level=${code === 'permission_denied' ? 'busy' : 'warning'} /><span>${message}.${since}</span></p>`;
}

/** A table that scrolls by itself when it is too wide. `columns`: texts, or elements that are `th`. */
export const Table = ({ caption, columns, children, class: name = '' }) => html`
  <div class="scroll" tabindex="0" role="region" aria-label=${caption}>
    <table class=${name}>
      <caption class="hidden">${caption}</caption>
      <thead><tr>${columns.map((column) => column.type ? column : html`<th scope="col" class=${column.number ? 'number' : ''}>${column.name ?? column}</th>`)}</tr></thead>
      <tbody>${children}</tbody>
    </table>
  </div>
`;

/** Columns of numbers, for a `Table`. */
export const numbers = (...names) => names.map((name) => ({ name, number: true }));

/** Links to the first and the `next` page of a list whose position is `at.after`. */
export const Pager = ({ label, page, at, next, size }) =>
  (at.after || next) &&
  html`<nav class="pager" aria-label=${label}>
    ${at.after && html`<a href=${to(page, { ...at, after: '' })}>First page</a>`}
    ${next && html`<a href=${to(page, { ...at, after: next })}>Next ${size}</a>`}
  </nav>`;

export const Refresh = () => html`<button type="button" onClick=${reloadAll}>Refresh</button>`;

/** The heading of a page about one item, with the way `back` to its list. Esc goes there, unless the page `hasDetails`. */
export function Title({ parent, back, name, tag, hasDetails, children }) {
  useKeys((event) => {
    if (event.key === 'Escape' && !hasDetails) location.hash = back;
  }, `${back} ${hasDetails}`);
  return html`<div class="bar">
    <h2 class="title"><a href=${back}>${parent}</a> › ${name}${tag && html` <small class="tag">${tag}</small>`}</h2>
    ${children}
  </div>`;
}

/** Bytes `used` of a `total`, with a tick where the node starts to refuse writes. */
export function Usage({ used, total, mark }) {
  if (!(total > 0)) return used > 0 ? bytes(used) : '–';
  const at = (value) => Math.min(100, (100 * value) / total).toFixed(1);
  return html`<span class="usage" title=${mark > 0 ? `Writes are refused above ${bytes(mark)}` : undefined}>
    <svg viewBox="0 0 100 12" preserveAspectRatio="none" aria-hidden="true">
      <rect y="3" width="100" height="6" /><rect y="3" width=${at(used)} height="6" class=${mark > 0 && used > mark * 0.9 ? 'used warning' : 'used'} />
      ${mark > 0 && html`<rect x=${at(mark) - 1} width="1.5" height="12" class="mark" />`}
    </svg>
    ${bytes(used)} of ${bytes(total)}
  </span>`;
}

/** A row that says why there are no others. */
export const Nothing = ({ columns, children }) => html`<tr class="nothing"><td colspan=${columns}>${children}</td></tr>`;

/** A field that shows only names that begin with what is typed. The key / leads to it. */
export function Prefix({ value, label, onChange, example = 'orders/' }) {
  const field = useRef();
  const waiting = useRef();
  // What is typed but not searched for yet: the page is drawn again every second, and must not take it away.
  const [draft, keep] = useState();
  useKeys((event) => {
    if (event.key !== '/') return;
    event.preventDefault();
    field.current.focus();
  });
  const typed = (event) => {
    const text = event.target.value;
    clearTimeout(waiting.current);
    keep(text);
    waiting.current = setTimeout(() => {
      onChange(text);
      keep(undefined);
    }, 200);
  };
  return html`<label class="prefix"
    ><span>${label}</span
    ><input ref=${field} type="search" value=${draft ?? value} onInput=${typed} autocomplete="off" spellcheck="false" placeholder="Filter by prefix, e.g. ${example}" maxlength="512"
  /></label>`;
}

/** A number with its name. */
export const Figure = ({ name, value, note, level }) => html`
  <div class=${level ? `figure ${level}` : 'figure'}>
    <dt>${name}</dt>
    <dd>${value}${note && html`<small>${note}</small>`}</dd>
  </div>
`;

/** What is beside a list: more of one of its rows. Esc closes it. */
export function Details({ title, close, children }) {
  useKeys((event) => {
    if (event.key === 'Escape') location.hash = close;
  }, close);
  return html`
    <section class="details" aria-label=${title}>
      <header>
        <h2>${title}</h2>
        <a class="close" href=${close} aria-label="Close">×</a>
      </header>
      ${children}
    </section>
  `;
}

/** A time, and how long ago that was. */
export const Since = ({ at, now }) => html`<time datetime=${new Date(Number(at)).toISOString()}>${span(now - Number(at))}</time>`;
