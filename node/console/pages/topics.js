// Topics, and the queues that subscribe to them.

import { html } from './view.js';
import { Act, Actions } from './act.js';
import { createNew, topics } from './calls.js';
import { Details, Nothing, Pager, Problem, Table, numbers } from './elements.js';
import { quoted } from './health.js';
import { useLive } from './live.js';
import { SAFE_TO_REPEAT, parseHeaders, publishing } from './publish.js';
import { to } from './route.js';
import { count, list } from './words.js';

const PAGE_SIZE = 50;

const command = (verb, ...names) => `lockstepctl topic ${verb} ${names.some((one) => one.startsWith('-')) ? '-- ' : ''}${names.map(quoted).join(' ')}`;

const create = {
  label: 'Create topic',
  needs: ['queue', 'use'],
  title: 'Create a topic',
  fields: [{ name: 'name', label: 'Name', required: true, wide: true }],
  line: ({ name }) => name && command('create', name),
  run: ({ name }) => createNew(topics, 'Create', 'Topic', { name }),
  next: ({ name }) => to('topics', { topic: name }),
};

const publish = (topic) =>
  publishing(
    topic,
    (verb) => command(verb, topic),
    async (message) => {
      const { subscriptions } = (await topics('GetTopic', { name: topic })).topic;
      const matching = subscriptions.filter(({ filter, suspended }) => !suspended && Object.entries(filter).every(([name, value]) => message.headers[name] === value));
      if (matching.length === 0) throw new Error('No active subscription matches these headers, so nothing was published');
      const [{ failure }] = (await topics('Publish', { topic, messages: [message] })).results;
      if (failure) throw new Error(`${failure.message}. Some queues may have the message already. ${SAFE_TO_REPEAT}`);
      return `Published to ${list(matching.map(({ queue }) => queue))}.`;
    },
  );

const subscribe = (topic) => ({
  label: 'Subscribe',
  needs: ['queue', 'consume', topic],
  title: `Subscribe a queue to ${topic}`,
  words: 'The queue gets each new message that has all the filter’s headers. If it is already subscribed, this replaces its filter.',
  fields: [
    { name: 'queue', label: 'Queue', required: true, wide: true },
    { name: 'filter', label: 'Filter (header=value, one per line)', rows: 3 },
  ],
  line: ({ queue, filter }) => queue && command(`subscribe${parseHeaders(filter).map((pair) => ` --filter=${quoted(pair.join('='))}`).join('')}`, topic, queue),
  run: ({ queue, filter }) => topics('Subscribe', { topic, queue, filter: Object.fromEntries(parseHeaders(filter)) }).then(() => 'Subscribed.'),
});

const unsubscribe = (topic, queue) => ({
  label: 'Unsubscribe',
  needs: ['queue', 'consume', topic, queue],
  title: `Unsubscribe ${queue} from ${topic}`,
  words: 'The queue keeps its messages, and misses all that are published from now on.',
  destroys: true,
  line: command('unsubscribe', topic, queue),
  run: () => topics('Unsubscribe', { topic, queue }).then(() => 'Unsubscribed.'),
});

const remove = (name) => ({
  label: 'Delete topic',
  needs: ['queue', 'admin', name],
  title: `Delete ${name} and its subscriptions`,
  words: 'The queues keep their messages. Publishers get an error.',
  name,
  line: command('rm', name),
  run: () => topics('DeleteTopic', { name }).then(() => 'Deleted.'),
  next: () => to('topics'),
});

function Topic({ name, at }) {
  const seen = useLive((signal) => topics('GetTopic', { name }, signal));
  const topic = seen.data?.topic;
  return html`<${Details} title=${name} close=${to('topics', { after: at.after })}>
    <${Problem} seen=${seen} />
    ${topic &&
    html`<${Table} caption="Subscriptions" columns=${['Queue', 'Filter', html`<td />`]}>
        ${topic.subscriptions.length === 0 && html`<${Nothing} columns="3">No subscriptions: published messages are discarded.<//>`}
        ${topic.subscriptions.map(
          ({ queue, filter, maker, suspended }) => html`<tr key=${queue}>
            <th scope="row"><a href=${to('queues', { queue })}>${queue}</a></th>
            <td class="wrap">${Object.entries(filter).sort().map((pair) => pair.join('=')).join(', ') || 'all messages'}${suspended && html`<br /><strong>Suspended: ${maker} lacks the right.</strong>`}</td>
            <td><${Actions}><${Act} act=${unsubscribe(name, queue)} /><//></td>
          </tr>`,
        )}
      <//>
      ${topic.manager && html`<dl class="facts"><dt>Managed by</dt><dd>${topic.manager}</dd></dl>`}
      <${Actions}>${[publish, subscribe, remove].map((act) => html`<${Act} act=${act(name)} />`)}<//>`}
  <//>`;
}

export function Topics({ at }) {
  const { after = '' } = at;
  const seen = useLive((signal) => topics('ListTopics', { pageSize: PAGE_SIZE, pageToken: after, readableOnly: true }, signal), after);
  const { topics: found = [], nextPageToken } = seen.data ?? {};
  return html`<div class=${at.topic ? 'beside' : ''}>
    <div>
      <div class="bar"><h2>Topics</h2><${Actions}><${Act} act=${create} /><//></div>
      <${Problem} seen=${seen} />
      <${Table} caption="Topics" columns=${['Topic', ...numbers('Subscriptions'), 'Queues']}>
        ${seen.data && found.length === 0 && html`<${Nothing} columns="3">No topics. Create one with <code>lockstepctl topic create NAME</code>.<//>`}
        ${found.map(
          ({ name, subscriptions }) => html`<tr key=${name} aria-current=${at.topic === name ? 'true' : undefined}>
            <th scope="row"><a href=${to('topics', { after, topic: name })}>${name}</a></th>
            <td class="number">${count(subscriptions.length)}</td>
            <td class="wrap">${list(subscriptions.map((one) => (one.suspended ? `${one.queue} (suspended)` : one.queue))) || '–'}</td>
          </tr>`,
        )}
      <//>
      <${Pager} label="Pages of topics" page="topics" at=${at} next=${nextPageToken} size=${PAGE_SIZE} />
    </div>
    ${at.topic && html`<${Topic} key=${at.topic} name=${at.topic} at=${at} />`}
  </div>`;
}
