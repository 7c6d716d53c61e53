// Changes: each shows the line for `lockstepctl` that does the same, and asks for the name where something is lost.

import { html, useEffect, useRef, useState } from './view.js';
import { isSignedIn } from './calls.js';
import { Command, Sign } from './elements.js';

/** The buttons for changes: only for whoever says who he is. The node decides whether he may. */
export const Actions = ({ children }) => isSignedIn() && html`<div class="actions">${children}</div>`;

/** What was asked, until it is answered or left. */
function Question({ act, close }) {
  const box = useRef();
  const last = useRef();
  const [typed, type] = useState('');
  const [is, set] = useState({});
  useEffect(() => box.current.showModal(), []);
  useEffect(() => is.done && last.current.focus(), [is.done]);
  const run = async (event) => {
    event.preventDefault();
    set({ busy: true });
    try {
      set({ done: (await act.run(new FormData(event.target))) ?? 'Done.' });
    } catch (fault) {
      set({ refused: `${fault.message}.` });
    }
  };
  const line = typeof act.line === 'function' ? act.line(is.input ?? '') : act.line;
  return html`<dialog ref=${box} onClose=${close} aria-labelledby="question">
    <form onSubmit=${run}>
      <h2 id="question">${act.title}</h2>
      ${act.words && html`<p>${act.words}</p>`}
      ${act.input &&
      html`<label><span>${act.input}</span><textarea name="input" rows="4" maxlength="30000" required onInput=${(event) => set({ input: event.target.value })} /></label>`}
      ${act.name &&
      html`<label><span>Type <strong>${act.name}</strong> to go on</span><input value=${typed} onInput=${(event) => type(event.target.value)} autocomplete="off" spellcheck="false" /></label>`}
      <p>The same in a shell: <${Command} line=${line} /></p>
      <p role="status">${is.done}${is.refused && html`<span class="problem"><${Sign} level="warning" /><span>${is.refused}</span></span>`}</p>
      <div class="actions">
        ${!is.done && html`<button class=${act.name ? 'danger' : 'main'} disabled=${is.busy || (act.name && typed !== act.name)}>${act.label}</button>`}
        <button type="button" ref=${last} onClick=${() => box.current.close()}>${is.done ? 'Close' : 'Cancel'}</button>
      </div>
    </form>
  </dialog>`;
}

/**
 * A button for one change. `act`: its `label`, the `title` of the question, `words` about what it does, the `line` for the
 * shell, `run`, and if need be `input`, what to ask for, or the `name` that must be typed.
 */
export function Act({ act }) {
  // As it was when the button was pressed: an open question must not turn into its opposite.
  const [asked, set] = useState();
  return html`<button type="button" onClick=${() => set(act)}>${act.label}…</button>
    ${asked && html`<${Question} act=${act.label === asked.label ? act : asked} close=${() => set(undefined)} />`}`;
}
