// Where callers have to say who they are: by a token, which the node answers with a cookie.

import { html, useState } from './view.js';
import { signIn, signOut } from './calls.js';
import { Sign } from './elements.js';

/** All windows share the cookie, but a stream that is open would go on with the token that it began with. */
const windows = new BroadcastChannel('cookie');
windows.addEventListener('message', () => location.reload());

function reloadWindows() {
  windows.postMessage('changed');
  location.reload();
}

export const SignOut = ({ caller }) =>
  html`<button type="button" onClick=${() => signOut().then(reloadWindows, (fault) => alert(`You are still signed in: ${fault.message}.`))}>Sign out ${caller}</button>`;

export function SignIn() {
  const [fault, refused] = useState();
  const enter = (event) => {
    event.preventDefault();
    signIn(new FormData(event.target).get('token').trim()).then(reloadWindows, refused);
  };
  return html`<main class="signin">
    <h1>Lockstep</h1>
    <form onSubmit=${enter}>
      <label><span>Token</span><input name="token" type="password" required autocomplete="current-password" spellcheck="false" autofocus /></label>
      <button>Sign in</button>
    </form>
    ${fault && html`<p class="problem" role="alert"><${Sign} level="warning" /><span>${fault.message}.</span></p>`}
    <p>You get the rights of the token’s user. Create a token with <code>lockstepctl token new NAME</code>.</p>
  </main>`;
}
