// Periodic jobs: how far each has come, whether it is on schedule, and who runs it.

import { html } from './view.js';
import { locks } from './calls.js';
import { Nothing, Pager, Prefix, Problem, Sign, Table, numbers } from './elements.js';
import { Session, useLabels } from './holders.js';
import { useLive } from './live.js';
import { replace, to } from './route.js';
import { dateIn, span } from './words.js';

const PAGE_SIZE = 100;
/** The page knows the node's time only to within this much. */
const CLOCK_SLACK_MS = 3_000;
/** Most calls for one page. Only thousands of resized semaphores need more. */
const MAX_CALLS = 20;

/** A page of jobs. The node lists the records of semaphores among them. */
async function list({ prefix, after }, signal) {
  const jobs = [];
  let next = after;
  for (let calls = 0; calls < MAX_CALLS; calls += 1) {
    const page = await locks('ListLockRecords', { prefix, pageSize: PAGE_SIZE - jobs.length, pageToken: next }, signal);
    jobs.push(...page.records.filter((record) => record.size === 0));
    next = page.nextPageToken;
    if (!next || jobs.length >= PAGE_SIZE) break;
  }
  return { jobs, next };
}

const isUnfinished = (job) => Number(job.begunMs) >= Number(job.dueMs);

/** A page of jobs, each with its `holder`, or with `hasFailed` if its last run ended without completing the period. */
async function load(asked, signal) {
  let page = await list(asked, signal);
  const runs = new Map();
  for (const { name, begunMs } of page.jobs.filter(isUnfinished)) {
    const { lock } = await locks('GetLock', { name }, signal);
    runs.set(name, { begunMs, holder: lock?.holders[0] });
  }
  // A run without a holder may have been completed since the first look.
  if ([...runs.values()].some((run) => !run.holder)) page = await list(asked, signal);
  const jobs = page.jobs.map((job) => {
    const run = runs.get(job.name);
    return { ...job, holder: run?.holder, hasFailed: run?.begunMs === job.begunMs && !run.holder && isUnfinished(job) };
  });
  return { jobs, next: page.next };
}

/** As for the alert, a job is overdue once it has missed a whole period. */
function Next({ job, now }) {
  const late = now - Number(job.dueMs);
  const warning = (words) => html`<${Sign} level="warning" /> ${words}`;
  if (Number(job.begunMs) - now > CLOCK_SLACK_MS) return warning(`in ${span(-late)}: a clock is or was wrong`);
  if (late > Number(job.periodMs) + CLOCK_SLACK_MS) return warning(`overdue by ${span(late)}`);
  return late < 0 ? `in ${span(-late)}` : `due for ${span(late)}`;
}

function lastRun(job, now) {
  if (job.holder) return `running for ${span(now - Number(job.holder.sinceMs))}`;
  if (job.hasFailed) return html`<${Sign} level="warning" /> failed`;
  return isUnfinished(job) || job.completedMs === '0' ? '–' : 'completed';
}

function period({ cron, timeZone, periodMs }) {
  if (cron) return html`<code>${cron}</code> ${timeZone}`;
  return Number(periodMs) < 1_000 ? `${periodMs} ms` : span(periodMs);
}

const Row = ({ job, labels, now }) => html`<tr>
  <th scope="row"><a href=${to('locks', { lock: job.name })}>${job.name}</a></th>
  <td class="number">${period(job)}</td>
  <td>${job.completedMs === '0' ? 'none' : dateIn(job.completedMs, job.timeZone)}</td>
  <td title=${dateIn(job.dueMs, job.timeZone)}><${Next} job=${job} now=${now} /></td>
  <td>${lastRun(job, now)}</td>
  <td>${job.holder ? html`<${Session} id=${job.holder.sessionId} labels=${labels} at=${{}} />` : '–'}</td>
</tr>`;

export function Jobs({ at }) {
  const { prefix = '', after = '' } = at;
  const labels = useLabels();
  const seen = useLive((signal) => load({ prefix, after }, signal), `${prefix}\n${after}`);
  const { jobs = [], next } = seen.data ?? {};
  return html`
    <${Prefix} label="Jobs" value=${prefix} example="reports/" onChange=${(text) => replace('jobs', { prefix: text })} />
    <${Problem} seen=${seen} />
    <${Table} caption="Jobs" columns=${['Job', ...numbers('Period'), 'Last completed period', 'Next period', 'Last run', 'Runner']}>
      ${seen.data && jobs.length === 0 && html`<${Nothing} columns="6">${prefix || after || next ? 'No jobs on this page.' : 'No periodic jobs.'}<//>`}
      ${jobs.map((job) => html`<${Row} key=${job.name} job=${job} labels=${labels} now=${seen.now} />`)}
    <//>
    <${Pager} label="Pages of jobs" page="jobs" at=${at} next=${next} size=${PAGE_SIZE} />
    ${jobs.some((job) => job.hasFailed) &&
    html`<p class="quiet">A failed period is tried again, and later ones wait. Its runner’s log has the cause, and <code>lockstepctl job skip</code> gives it up.</p>`}
  `;
}
