// The form that publishes one message, to a queue or a topic.

import { quoted } from './health.js';
import { typedText, valueFields, valueOf } from './value.js';
import { toBase64 } from './words.js';

/** `name=value` on each line, as pairs. */
export function parseHeaders(text) {
  const lines = text.split('\n').filter((line) => line.trim());
  if (lines.some((line) => line.indexOf('=') < 1)) throw new Error('Write each header as name=value');
  const pairs = lines.map((line) => [line.slice(0, line.indexOf('=')).trim(), line.slice(line.indexOf('=') + 1).trim()]);
  const repeated = pairs.find(([name], at) => pairs.findIndex(([other]) => other === name) < at);
  if (repeated) throw new Error(`The header ${repeated[0]} is named twice, but can have only one value`);
  return pairs;
}

/** The dialog gives the same message the same id. */
export const SAFE_TO_REPEAT = 'Publish it again from here, unchanged: within its deduplication window, no queue stores it twice';

/** `command` makes the `lockstepctl` line of its options; `send` publishes a message, and says what became of it. */
export const publishing = (name, command, send) => ({
  label: 'Publish',
  needs: ['queue', 'publish', name],
  title: `Publish a message to ${name}`,
  fields: [...valueFields('Message'), { name: 'key', label: 'Ordering key', hint: 'none' }, { name: 'headers', label: 'Headers (name=value, one per line)', rows: 2 }],
  line: (values) => {
    const { value, key, headers } = values;
    const options = [...(key ? [`--key=${key}`] : []), ...parseHeaders(headers).map((pair) => `--header=${pair.join('=')}`)];
    const words = options.map((option) => ` ${option.replace(/=(.*)/s, (_, text) => `=${quoted(text)}`)}`).join('');
    return typedText(values) !== undefined && `printf %s ${quoted(value)} | ${command(`publish --null${words}`)}`;
  },
  ifUnknown: SAFE_TO_REPEAT,
  run: (values, id) => send({ id, data: toBase64(valueOf(values)), key: values.key, headers: Object.fromEntries(parseHeaders(values.headers)) }),
});
