// Where callers have to say who they are: by a token, which the node answers with a cookie.

import { html, useState } from './view.js';
import { signIn } from './calls.js';
import { Sign } from './elements.js';

export function SignIn() {
  const [fault, refused] = useState();
  const enter = (event) => {
    event.preventDefault();
    signIn(new FormData(event.target).get('token').trim()).then(() => location.reload(), refused);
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
