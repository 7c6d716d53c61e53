// Settings of queues and namespaces. One declaration gives the list, the form, the request and the command's options.

import { html } from './view.js';
import { quoted } from './health.js';
import { bytes, count, duration, parseDuration, parseSize, size } from './words.js';

const whole = (text, label) => {
  if (!/^\d*$/.test(text.trim())) throw new Error(`${label} must be a whole number`);
  return text.trim() || '0';
};
const unlessZero = (write) => (value) => (Number(value) > 0 ? write(value) : '');

/** How a type of setting is shown, put into a form, read from it, and given to `lockstepctl`. Zero is the default. */
export const NUMBER = { show: unlessZero(count), edit: unlessZero(String), read: whole };
export const BYTES = { show: unlessZero(bytes), edit: unlessZero(size), read: parseSize, option: size };
export const DURATION = { show: unlessZero(duration), edit: unlessZero(duration), read: parseDuration, option: duration };
export const NAME = { show: String, edit: (value) => value ?? '', read: String };
export const SWITCH = { show: (value) => (value ? 'yes' : 'no'), edit: Boolean, read: Boolean };

/** `options`: the enum's constant, its text, and its name in `lockstepctl`. The first is the default. */
export function choice(options) {
  const find = (value) => options.find(([one]) => one === value) ?? options[0];
  return { options, show: (value) => find(value)[1], edit: (value) => find(value)[0], read: String, option: (value) => find(value)[2] };
}

/** A setting is `{ name, label, type, flag, hint }`; a `fixed` one is set at creation only, and `unset` is shown for 0. */
export const Settings = ({ all, of, children }) => html`<dl class="facts">
  ${all.map(({ name, label, type, link, unset = 'none' }) => {
    const shown = type.show(of[name] ?? '');
    return html`<dt>${label}</dt><dd>${shown && link ? html`<a href=${link(shown)}>${shown}</a>` : shown || unset}</dd>`;
  })}
  ${children}
</dl>`;

/** A form for new settings, or for changing the `present` ones. Only what the user changes is sent as a change. */
export function settingsForm(all, present) {
  const offered = all.filter(({ fixed }) => !(present && fixed));
  const initial = ({ name, type }) => type.edit(present?.[name]);
  const changed = (values) => offered.filter((one) => values[one.name] !== initial(one)).map((one) => [one, one.type.read(values[one.name], one.label)]);
  const option = ([{ flag, type, zero }, value]) => ` --${flag}=${quoted(value === '0' && zero ? zero : (type.option ?? String)(value))}`;
  return {
    fields: offered.map((one) => ({ name: one.name, label: one.label, hint: one.hint, options: one.type.options, value: initial(one) })),
    settings: (values) => ({ ...present, ...Object.fromEntries(changed(values).map(([{ name }, value]) => [name, value])) }),
    options: (values) => changed(values).map(option).join(''),
  };
}
