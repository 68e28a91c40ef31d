// Sign-in form that asks for a token.

import { html, useState } from '../lib/ui.js'
import { signIn } from '../api.js'
import { Command, Notice } from '../parts.js'
import { Mark } from '../icons.js'

/** The error that the console itself raises before sign-in. */
export const noToken = 'this window has no token'

export function SignIn({ error, onDone }) {
  const [token, setToken] = useState(''), [keep, setKeep] = useState(false), [tried, setTried] = useState(false)
  const submit = (e) => {
    e.preventDefault()
    signIn(token, keep)
    setTried(true)
    onDone()
  }
  const refused = error.status === 401 || error.status === 403
  if (location.protocol === 'http:') return html`<${Closed} error=${error} refused=${refused} />` // `muster console` does not accept typed tokens
  return html`
    <main class="ask"><div class="card"><form onSubmit=${submit}>
      <div class="row"><${Mark} size=${34} /><h1>muster</h1></div>
      ${(tried || error.message !== noToken) && html`<${Notice} kind="bad">${error.message}<//>`}
      <label class="field">Token
        <input type="password" name="token" autocomplete="current-password" autofocus required value=${token} onInput=${(e) => setToken(e.target.value)} data-test="token" /></label>
      <label class="row tight"><input type="checkbox" style=${{ width: 'auto', minHeight: 0 }} checked=${keep} onChange=${(e) => setKeep(e.target.checked)} />Remember the token in this browser</label>
      <button class="button main" style=${{ justifyContent: 'center' }} data-test="sign-in">Sign in</button>
      <div class="stack small soft">To create a read-only token, run this on a node:<${Command} text="muster token create --role viewer" />
        On the node itself no token is needed:<${Command} text="muster console" /></div>
    </form></div></main>`
}

/** Shown if another browser has used the URL from `muster console`, or the command was restarted. */
const Closed = ({ error, refused }) => html`
  <main class="ask"><div class="card"><div class="body stack" style=${{ padding: '28px' }}>
    <div class="row"><${Mark} size=${34} /><h1>muster</h1></div>
    <${Notice} kind="warn">${error.message}<//>
    ${refused && html`<p class="soft">Open the latest URL printed by this command:</p><${Command} text="muster console" />`}
  </div></div></main>`
