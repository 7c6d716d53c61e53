// Schedules: when each publishes next, and why it fails if it does.

import { html } from './view.js';
import { Act, Actions } from './act.js';
import { schedules } from './calls.js';
import { Nothing, Pager, Problem, Sign, Table, numbers } from './elements.js';
import { quoted } from './health.js';
import { useLive } from './live.js';
import { parseHeaders } from './publish.js';
import { to } from './route.js';
import { count, dateIn, span, toBytes } from './words.js';

const PAGE_SIZE = 50;

const command = (verb, name) => `lockstepctl schedule ${verb} ${name.startsWith('-') ? '-- ' : ''}${quoted(name)}`;

const put = {
  label: 'Add schedule',
  needs: ['queue', 'use'],
  title: 'Add a schedule',
  words: 'The cluster publishes the message at each time of the cron expression. If a schedule has this name, this replaces it.',
  fields: [
    { name: 'name', label: 'Name', required: true, wide: true },
    { name: 'cron', label: 'Cron expression', hint: '0 2 * * MON-FRI', required: true },
    { name: 'timeZone', label: 'Time zone', value: 'UTC', required: true },
    { name: 'kind', label: 'Publish to', value: 'queue', options: [['queue', 'a queue'], ['topic', 'a topic']] },
    { name: 'target', label: 'Queue or topic', required: true },
    { name: 'data', label: 'Message', rows: 3 },
    { name: 'headers', label: 'Headers (name=value, one per line)', rows: 2 },
  ],
  line: ({ name, cron, timeZone, kind, target, data, headers }) => {
    const options = [['cron', cron], ['time-zone', timeZone], [kind, target], ['data', data], ...parseHeaders(headers).map((pair) => ['header', pair.join('=')])];
    const given = options.filter(([, value]) => value).map(([option, value]) => ` --${option}=${quoted(value)}`);
    return name && cron && target && command(`put${given.join('')}`, name);
  },
  run: async ({ name, cron, timeZone, kind, target, data, headers }) => {
    const message = { data: toBytes(data), headers: Object.fromEntries(parseHeaders(headers)) };
    await schedules('PutSchedule', { name, spec: { cron, timeZone, [kind]: target, message } });
    return 'Saved.';
  },
};

const pause = (name) => ({
  label: 'Pause',
  needs: ['queue', 'use', name],
  title: `Pause ${name}`,
  words: 'It publishes nothing until you resume it. The times in between are left out.',
  line: command('pause', name),
  run: () => schedules('PauseSchedule', { name }).then(() => 'Paused.'),
});

const resume = (name) => ({
  label: 'Resume',
  needs: ['queue', 'use', name],
  title: `Resume ${name}`,
  words: 'It goes on with its next time.',
  line: command('resume', name),
  run: () => schedules('ResumeSchedule', { name }).then(() => 'Resumed.'),
});

const remove = (name) => ({
  label: 'Delete',
  needs: ['queue', 'use', name],
  title: `Delete the schedule ${name}`,
  words: 'What it has published stays.',
  destroys: true,
  line: command('rm', name),
  run: () => schedules('DeleteSchedule', { name }).then(() => 'Deleted.'),
});

function Next({ schedule: { paused, nextMs, error }, now }) {
  const late = now - Number(nextMs);
  if (paused) return 'paused';
  if (error) return html`<${Sign} level="warning" /> failing: ${error}`;
  return late < 0 ? `in ${span(-late)}` : `due for ${span(late)}`;
}

function Row({ schedule, now }) {
  const { name, spec, paused, nextMs, lastMs, skipped, manager } = schedule;
  const { cron, timeZone, queue, topic } = spec;
  const acts = [paused ? resume : pause, remove].map((act) => html`<${Act} act=${act(name)} />`);
  return html`<tr>
    <th scope="row">${name}</th>
    <td><code>${cron}</code> ${timeZone}</td>
    <td>${queue ? html`queue <a href=${to('queues', { queue })}>${queue}</a>` : html`topic <a href=${to('topics', { topic })}>${topic}</a>`}</td>
    <td>${lastMs === '0' ? 'none' : dateIn(lastMs, timeZone)}</td>
    <td class="wrap" title=${paused ? undefined : dateIn(nextMs, timeZone)}><${Next} schedule=${schedule} now=${now} /></td>
    <td class="number">${count(skipped)}</td>
    <td>${manager ? `managed by ${manager}` : html`<${Actions}>${acts}<//>`}</td>
  </tr>`;
}

export function Schedules({ at }) {
  const { after = '' } = at;
  const seen = useLive((signal) => schedules('ListSchedules', { pageSize: PAGE_SIZE, pageToken: after, readableOnly: true }, signal), after);
  const { schedules: found = [], nextPageToken } = seen.data ?? {};
  return html`
    <div class="bar"><h2>Schedules</h2><${Actions}><${Act} act=${put} /><//></div>
    <${Problem} seen=${seen} />
    <${Table} caption="Schedules" columns=${['Schedule', 'When', 'To', 'Last time', 'Next time', ...numbers('Skipped'), html`<td />`]}>
      ${seen.data && found.length === 0 && html`<${Nothing} columns="7">No schedules. Create one with <code>lockstepctl schedule put</code>.<//>`}
      ${found.map((schedule) => html`<${Row} key=${schedule.name} schedule=${schedule} now=${seen.now} />`)}
    <//>
    <${Pager} label="Pages of schedules" page="schedules" at=${at} next=${nextPageToken} size=${PAGE_SIZE} />
  `;
}
