// Changes: each shows the `lockstepctl` command that does the same, and asks for the name where data is lost.

import { html, useEffect, useRef, useState } from './view.js';
import { isSignedIn, may } from './calls.js';
import { Command, Sign } from './elements.js';
import { reloadAll } from './live.js';
import { hex } from './words.js';

/** A longer command would bury the dialog's buttons. */
const MAX_LINE = 600;

/** Buttons for signed-in users only. */
export const Actions = ({ children }) => isSignedIn() && html`<div class="actions">${children}</div>`;

/** The act `removal`, or while its queue or namespace is protected, how to lift that. `update` makes the command from an option. */
export function unlessProtected({ name, settings, manager }, update, removal) {
  if (!settings.deletionProtection) return removal;
  const remedy = manager
    ? { words: `To delete it, first turn off its deletion protection in ${manager}, which manages it.` }
    : { words: 'To delete it, first edit it and turn off “Deletion protection”.', line: update('--deletion-protection=false') };
  return { label: removal.label, needs: removal.needs, title: `${name} is protected from deletion`, ...remedy };
}

/** Stands in for what only signed-in users get. */
export const NeedsSignIn = ({ what }) =>
  html`<p class="quiet">To ${what} here, turn on authentication (<code>auth_dir</code>). Without it, use <code>lockstepctl</code>.</p>`;

function Field({ field, value, set }) {
  const { label, hint, options, rows, required } = field;
  const typed = { value, required, autocomplete: 'off', spellcheck: false, onInput: (event) => set(event.target.value) };
  if (typeof value === 'boolean') {
    return html`<label class="check"><input type="checkbox" checked=${value} onChange=${(event) => set(event.target.checked)} />${label}</label>`;
  }
  const input = options
    ? html`<select value=${value} onChange=${(event) => set(event.target.value)}>${options.map(([one, words]) => html`<option value=${one}>${words}</option>`)}</select>`
    : rows
      ? html`<textarea rows=${rows} ...${typed} />`
      : html`<input placeholder=${hint} ...${typed} />`;
  return html`<label class=${rows || field.wide ? 'wide' : ''}><span>${label}</span>${input}</label>`;
}

/** No command while the input is invalid: submitting says why. */
function lineOf({ line }, values) {
  try {
    return typeof line === 'function' ? line(values) : line;
  } catch {
    return undefined;
  }
}

/** The values of a form. Spaces around a line that was typed are dropped, since nobody sees them. */
function valuesOf(fields, entered) {
  const isTypedLine = ({ name, rows, value = '' }) => !rows && typeof value === 'string' && entered[name] !== value;
  return { ...entered, ...Object.fromEntries(fields.filter(isTypedLine).map(({ name }) => [name, entered[name].trim()])) };
}

/** Gives an id to a form's values: the same one as long as they are tried again unchanged. */
function useAttemptId() {
  const last = useRef({});
  return (values) => {
    const input = JSON.stringify(values);
    if (last.current.input !== input) last.current = { input, id: `console-${hex(crypto.getRandomValues(new Uint8Array(16)))}` };
    return last.current.id;
  };
}

/** A change without an answer has not failed: nobody knows. */
const refusal = (fault, { ifUnknown = 'Check before you try again' }) =>
  fault.isUnanswered ? `No answer came, so this may or may not have taken effect (${fault.message}). ${ifUnknown}.` : `${fault.message}.`;

function Dialog({ act, close }) {
  const box = useRef();
  const last = useRef();
  const { fields = [] } = act;
  const [entered, setEntered] = useState(() => Object.fromEntries(fields.map(({ name, value = '' }) => [name, value])));
  const values = valuesOf(fields, entered);
  const idOf = useAttemptId();
  const [typed, type] = useState('');
  const [is, set] = useState({});
  useEffect(() => box.current.showModal(), []);
  useEffect(() => is.done && last.current.focus(), [is.done]);
  const change = (field, value) => {
    try {
      const others = field.convert?.(entered, value);
      setEntered((all) => ({ ...all, ...others, [field.name]: value }));
      if (is.refused) set({});
    } catch (fault) {
      set({ refused: `${fault.message}.` });
    }
  };
  const run = async (event) => {
    event.preventDefault();
    set({ busy: true });
    try {
      set({ done: (await act.run(values, idOf(values))) ?? 'Done.' });
    } catch (fault) {
      set({ refused: refusal(fault, act) });
    }
  };
  const closed = () => {
    // A change that was sent cannot be called back, so its outcome has to be seen. A second Esc closes any dialog.
    if (is.busy) return box.current.showModal();
    close();
    if (is.done && act.next) location.hash = act.next(values);
    if (is.done) reloadAll();
  };
  const line = lineOf(act, values);
  return html`<dialog ref=${box} onCancel=${(event) => is.busy && event.preventDefault()} onClose=${closed} aria-labelledby="question">
    <form onSubmit=${run}>
      <h2 id="question">${act.title}</h2>
      ${act.words && html`<p>${act.words}</p>`}
      ${fields.length > 0 &&
      html`<fieldset disabled=${Boolean(is.done || is.busy)}>
        ${fields.map((field) => html`<${Field} field=${field} value=${entered[field.name]} set=${(value) => change(field, value)} />`)}
      </fieldset>`}
      ${act.name &&
      html`<label><span>Type <strong>${act.name}</strong> to confirm</span><input value=${typed} onInput=${(event) => type(event.target.value)} autocomplete="off" spellcheck="false" /></label>`}
      ${line && line.length <= MAX_LINE && html`<p>From a shell: <${Command} line=${line} /></p>`}
      ${is.busy && html`<p class="quiet">Sent. Waiting for the answer…</p>`}
      <p role="status">${is.done}${is.refused && html`<span class="problem"><${Sign} level="warning" /><span>${is.refused}</span></span>`}</p>
      <div class="actions">
        ${act.run && !is.done && html`<button class=${act.name || act.destroys ? 'danger' : 'main'} disabled=${is.busy || (act.name && typed !== act.name)}>${act.submit ?? act.label}</button>`}
        <button type="button" ref=${last} autofocus=${act.destroys} disabled=${is.busy} onClick=${() => box.current.close()}>${is.done || !act.run ? 'Close' : 'Cancel'}</button>
      </div>
    </form>
  </dialog>`;
}

/** The open dialog. It belongs to no page, so that its input and its outcome outlast the row that it is about. */
export function OpenDialog() {
  const [opened, set] = useState();
  useEffect(() => {
    const open = (event) => set(event.detail);
    addEventListener('act', open);
    return () => removeEventListener('act', open);
  }, []);
  if (!opened) return null;
  // As it was at the click: an open dialog must not turn into its opposite, nor a form overwrite a newer revision.
  const { asked, latest } = opened;
  return html`<${Dialog} act=${latest.current.label === asked.label && !asked.fields ? latest.current : asked} close=${() => set(undefined)} />`;
}

/**
 * A button for one change, if the user has the right that it `needs`. `act` has its `label`, the dialog's `title` and `words`, the
 * shell's `line`, and `run`, which returns the outcome in words. Optional: `fields` to fill in, whose values go to `line`, `run` and
 * `next`; the `name` to type, or `destroys` for a single item; the `submit` button's text; the address to go to `next`; advice
 * `ifUnknown` whether it was done. A field may `convert` the others when it changes. `run` also gets an id for deduplication.
 * Without `run`, the dialog only explains.
 */
export function Act({ act }) {
  const latest = useRef();
  latest.current = act;
  const open = () => dispatchEvent(new CustomEvent('act', { detail: { asked: act, latest } }));
  return may(...act.needs) && html`<button type="button" onClick=${open}>${act.label}…</button>`;
}
