// The messages of a queue, oldest first, from all partitions.

import { html } from './view.js';
import { Act, Actions } from './act.js';
import { queues } from './calls.js';
import { Pager, Problem, Refresh } from './elements.js';
import { ONCE, useLive } from './live.js';
import { purgeDead, redriveAll, redriveOne, removeOne } from './queue_actions.js';
import { to } from './route.js';
import { Value } from './value.js';
import { constant, count, span } from './words.js';

const PAGE_SIZE = 10;
const MAX_DATA_BYTES = 8 << 10;
const REASONS = { MAX_DELIVERIES: 'max deliveries reached', REJECTED: 'rejected by a consumer', REDRIVEN: 'redriven' };

/** The whole body of one message. */
async function body(queue, { partition, sequence }) {
  const [found] = (await queues('Peek', { queue, partition, afterSequence: String(BigInt(sequence) - 1n), limit: 1 })).messages;
  if (found?.sequence !== sequence) throw new Error('The message is no longer in the queue');
  return found.message.data;
}

function Message({ queue, found, isDead }) {
  const { peeked, dataBytes, deadReason } = found;
  const { message, origin, partition, sequence } = peeked;
  const facts = [
    ['Reason', deadReason && (REASONS[deadReason] ?? deadReason)],
    ['Last error', peeked.lastError],
    ['Source queue', origin && html`<a href=${to('queues', { queue: origin.queue })}>${origin.queue}</a>`],
    ['Failed attempts', (peeked.attempts || origin?.attempts) && count(peeked.attempts || origin.attempts)],
    ['ID', message.id],
    ['Ordering key', message.key],
    ['Priority', message.priority],
    ['Due in', Number(message.delayMs) && span(message.delayMs)],
    ['TTL', Number(message.ttlMs) && span(message.ttlMs)],
    ['Content type', message.contentType],
  ].filter(([, value]) => value);
  const headers = Object.entries(message.headers ?? {}).sort();
  return html`<li>
    <div>
      <h3>${partition}:${sequence} <small class="tag">${constant(peeked.state, 'MESSAGE_STATE_')}</small> <small>${span(peeked.ageMs)} old</small></h3>
      <dl class="facts">
        ${facts.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}
        ${headers.length > 0 && html`<dt>Headers</dt><dd class="code">${headers.map(([name, value]) => html`<div>${name}: ${value}</div>`)}</dd>`}
      </dl>
      ${isDead && html`<${Actions}><${Act} act=${redriveOne(queue, peeked)} /><${Act} act=${removeOne(queue, peeked)} /><//>`}
    </div>
    <${Value} label="Body of ${partition}:${sequence}" data=${message.data} size=${dataBytes} whole=${() => body(queue, peeked)} />
  </li>`;
}

/** Loaded once: each look is audited, and a list that moves cannot be read. `isElsewhere`: the page links to a dead-letter queue. */
export function Messages({ name, at, deadOnly, isElsewhere }) {
  const asked = { queue: name, deadOnly, limit: PAGE_SIZE, maxDataBytes: MAX_DATA_BYTES, pageToken: at.after ?? '' };
  const seen = useLive((signal) => queues('PeekQueue', asked, signal), JSON.stringify(asked), ONCE);
  const { messages = [], nextPageToken } = seen.data ?? {};
  if (isElsewhere && messages.length === 0 && !at.after) return html`<${Problem} seen=${seen} />`;
  return html`
    <${Actions}>
      <${Refresh} />
      ${deadOnly && html`<${Act} act=${redriveAll(name)} /><${Act} act=${purgeDead(name)} />`}
      <span class="quiet">Oldest first, as partition:sequence. Peeking does not consume messages.</span>
    <//>
    <${Problem} seen=${seen} />
    ${seen.data && messages.length === 0 && html`<p>No ${at.after && 'more '}${deadOnly ? 'dead letters' : 'messages'}.</p>`}
    <ol class="messages">
      ${messages.map((found) => html`<${Message} key="${found.peeked.partition}:${found.peeked.sequence}" queue=${name} found=${found} isDead=${deadOnly} />`)}
    </ol>
    <${Pager} label="Pages of messages" page="queues" at=${at} next=${nextPageToken} size=${PAGE_SIZE} />
  `;
}
