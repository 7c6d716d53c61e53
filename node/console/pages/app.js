// The frame around all pages: where one can go, and how the cluster is.

import { html, render, useEffect, useRef } from './view.js';
import { Access } from './access.js';
import { OpenDialog } from './act.js';
import { whoAmI } from './calls.js';
import { CachePage } from './cache.js';
import { Changes } from './changes.js';
import { Cluster } from './cluster.js';
import { Diagnostics } from './diagnostics.js';
import { Sign, inAWord } from './elements.js';
import { health, nameOf } from './health.js';
import { Jobs } from './jobs.js';
import { useKeys } from './keys.js';
import { useLive } from './live.js';
import { Locks } from './locks.js';
import { Memory } from './memory.js';
import { Health, Overview } from './overview.js';
import { Queues } from './queues.js';
import { useQuotas } from './quotas.js';
import { to, useRoute } from './route.js';
import { Schedules } from './schedules.js';
import { Sessions } from './sessions.js';
import { SignIn, SignOut } from './signin.js';
import { useStatus } from './status.js';
import { Topics } from './topics.js';

const PAGES = [
  ['overview', 'Overview'],
  ['locks', 'Locks'],
  ['sessions', 'Sessions'],
  ['jobs', 'Jobs'],
  ['queues', 'Queues'],
  ['topics', 'Topics'],
  ['schedules', 'Schedules'],
  ['cache', 'Cache'],
  ['cluster', 'Cluster'],
  ['memory', 'Memory'],
  ['diagnostics', 'Diagnostics'],
];
/** The keys that lead to them. There is none left for the schedules. */
const DIGITS = [...'123456', undefined, ...'7890'];

/** How often the node is asked who calls: rights change, and cookies expire. */
const CALLER_MS = 30_000;
/** How often the health takes in the use of quotas. */
const QUOTAS_MS = 10_000;

/** What is to be said first. A node that does not answer is worse than anything that it said before. */
function findingsOf(seen, quotas) {
  const { data, fault } = seen;
  if (fault?.code === 'no_answer') {
    const words = 'The node that served this page is not responding.';
    return [{ level: 'down', words, advice: 'Open another node’s console, or restart this node. This page reconnects by itself.' }];
  }
  if (fault?.code === 'permission_denied') return [{ level: 'busy', label: 'Limited access', words: `${fault.message}.` }];
  if (fault) return [{ level: 'warning', label: 'Not serving', words: `${fault.message}.` }];
  return data ? health(data, quotas) : [];
}

/** Since when the first sentence has been what it is. */
function useSince(words) {
  const first = useRef({});
  if (first.current.words !== words) first.current = { words, at: first.current.words === undefined ? 0 : Date.now() };
  return first.current.at;
}

const Head = ({ page, status, findings, caller }) => html`
  <a class="skip" href="#main" onClick=${(event) => { event.preventDefault(); document.getElementById('main').focus(); }}>Skip to content</a>
  <header class="head">
    <span class="name">Lockstep</span>
    <nav aria-label="Pages">
      ${PAGES.map(([name, words], place) => html`<a href=${to(name)} aria-current=${page === name ? 'page' : undefined} aria-keyshortcuts=${DIGITS[place]}>${words}</a>`)}
    </nav>
    ${findings.length > 0 &&
    html`<a class="chip" href=${to('overview')}><${Sign} level=${findings[0].level} />${inAWord(findings[0])}</a>`}
    ${status && html`<span class="by">via ${nameOf(status.nodes, status.answeredBy)}</span>`}
    ${caller && html`<${SignOut} caller=${caller} />`}
  </header>
`;

/** What is shown of a page that needs the status while there is none. */
const Unknown = ({ seen, findings, since }) =>
  seen.fault ? html`<${Health} findings=${findings} since=${since} />` : html`<p class="loading">Loading…</p>`;

function App() {
  const { page, at } = useRoute();
  const seen = useStatus();
  const identity = useLive(whoAmI, seen.fault?.code, CALLER_MS);
  const changes = useRef(new Changes());
  // An old status would show a node as ready that has died.
  const status = !seen.fault && seen.data;
  const quotas = useQuotas(Boolean(status), QUOTAS_MS);
  const findings = findingsOf(seen, quotas.data);
  const since = useSince(findings[0]?.words);
  useKeys((event) => {
    const chosen = PAGES[DIGITS.indexOf(event.key)];
    if (chosen) location.hash = to(chosen[0]);
  });
  const known = PAGES.find(([name]) => name === page) ?? PAGES[0];
  useEffect(() => {
    document.title = `${findings[0] && findings[0].level !== 'good' ? `${inAWord(findings[0])} – ` : ''}${known[1]} – Lockstep`;
  });
  if ([seen, identity].some(({ fault }) => fault?.code === 'unauthenticated')) return html`<${SignIn} />`;
  const happened = seen.data ? changes.current.see(seen.data, seen.at) : [];
  const isLimited = seen.fault?.code === 'permission_denied';
  const unknown = html`<${Unknown} seen=${seen} findings=${findings} since=${since} />`;
  const home = isLimited && identity.data ? html`<${Access} caller=${identity.data} />` : unknown;
  const pages = {
    overview: () => (status ? html`<${Overview} status=${status} findings=${findings} since=${since} changes=${happened} />` : home),
    locks: () => html`<${Locks} at=${at} />`,
    sessions: () => html`<${Sessions} at=${at} />`,
    jobs: () => html`<${Jobs} at=${at} />`,
    queues: () => html`<${Queues} at=${at} />`,
    topics: () => html`<${Topics} at=${at} />`,
    schedules: () => html`<${Schedules} at=${at} />`,
    cache: () => html`<${CachePage} at=${at} />`,
    cluster: () => (status ? html`<${Cluster} status=${status} />` : unknown),
    memory: () => (status ? html`<${Memory} />` : unknown),
    diagnostics: () => html`<${Diagnostics} />`,
  };
  return html`
    <${Head} page=${known[0]} status=${status} findings=${findings} caller=${identity.data?.name} />
    <main id="main" tabindex="-1">
      <h1 class="hidden">${known[1]}</h1>
      ${(identity.at > 0 || identity.fault || known[0] === 'overview') && pages[known[0]]()}
    </main>
    <${OpenDialog} />
  `;
}

render(html`<${App} />`, document.body);
