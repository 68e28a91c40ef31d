// Sign-in form that asks for a token.

import { html, useState } from '../lib/ui.js'
import { hasToken, prefix, signIn, withQuery } from '../api.js'
import { forTenant, isLocal, namedTenant } from '../audience.js'
import { Command, Notice } from '../parts.js'
import { Mark } from '../icons.js'

/** The error that the console itself raises before sign-in. */
export const noToken = 'this window has no token'

const otherToken = "this is not a tenant token, which begins with MUSTERT1: an operator's token works on the operator port (--http.address)"

export function SignIn({ error, onDone }) {
  const [token, setToken] = useState(''), [keep, setKeep] = useState(false), [tried, setTried] = useState(false)
  const [tenant, setTenant] = useState(namedTenant), [mistake, setMistake] = useState()
  const submit = (e) => {
    e.preventDefault()
    // The write port may be unencrypted, and may ignore a credential of another kind.
    if (forTenant && token && !token.includes('MUSTERT1.')) return setMistake(otherToken)
    if (/MUSTERT?1\./.test(tenant)) return setMistake('a token belongs in the first field') // the tenant becomes part of the URL
    signIn(token, keep)
    if (forTenant) {
      history.replaceState(null, '', withQuery(prefix + '/', { tenant: tenant.trim() }) + location.hash)
      return location.reload()
    }
    setTried(true)
    onDone()
  }
  const refused = error.status === 401 || error.status === 403
  const untrusted = forTenant && error.causes?.includes('untrusted'), encrypted = location.protocol === 'https:'
  const expected = forTenant && (error.causes?.includes('no_token') || (untrusted && encrypted && !hasToken()))
  const needsToken = !forTenant || ((expected || error.causes?.includes('no_certificate')) && !hasToken())
  const message = mistake || (!expected && (tried || error.message !== noToken) && error.message)
  if (isLocal) return html`<${Closed} error=${error} refused=${refused} />` // `muster console` does not accept typed tokens
  if (untrusted && !encrypted && error.message.includes('trusted_networks')) return html`<${Unencrypted} error=${error} />`
  return html`
    <main class="ask"><div class="card"><form onSubmit=${submit}>
      <div class="row"><${Mark} size=${34} /><h1>muster</h1></div>
      ${message && html`<${Notice} kind="bad" data-test="refused">${message}<//>`}
      ${!forTenant && !encrypted && html`<${Notice} kind="warn" data-test="unencrypted">This address does not use HTTPS, so the token travels unencrypted.<//>`}
      <label class="field">${forTenant ? 'Tenant token' : 'Token'}
        <input type="password" name="token" autocomplete="current-password" autofocus required=${needsToken} value=${token} onInput=${(e) => setToken(e.target.value)} data-test="token" /></label>
      ${(namedTenant || !needsToken) && html`<label class="field">Tenant
        <input name="tenant" placeholder="not needed with a token" value=${tenant} onInput=${(e) => setTenant(e.target.value)} data-test="tenant" /></label>`}
      <label class="row tight"><input type="checkbox" style=${{ width: 'auto', minHeight: 0 }} checked=${keep} onChange=${(e) => setKeep(e.target.checked)} />Remember the token in this browser</label>
      <button class="button main" style=${{ justifyContent: 'center' }} data-test="sign-in">Sign in</button>
      ${forTenant ? html`<div class="stack small soft">An operator creates a read-only token with:<${Command} text="muster tenant token create TENANT --access read" /></div>` : html`
      <div class="stack small soft">To create a read-only token, run this on a node:<${Command} text="muster token create --role viewer" />
        On the node itself no token is needed:<${Command} text="muster console" /></div>`}
    </form></div></main>`
}

/** Shown instead of the form if the node would refuse a token, after the browser had sent it in plain text. */
const Unencrypted = ({ error }) => html`
  <main class="ask"><div class="card"><div class="body stack" style=${{ padding: '28px' }}>
    <div class="row"><${Mark} size=${34} /><h1>muster</h1></div>
    <${Notice} kind="warn" data-test="refused">${error.message}<//>
    <a class="button main" style=${{ justifyContent: 'center' }} href=${location.href.replace('http:', 'https:')} data-test="use-https">Continue with HTTPS</a>
  </div></div></main>`

/** Shown if another browser has used the URL from `muster console`, or the command was restarted. */
const Closed = ({ error, refused }) => html`
  <main class="ask"><div class="card"><div class="body stack" style=${{ padding: '28px' }}>
    <div class="row"><${Mark} size=${34} /><h1>muster</h1></div>
    <${Notice} kind="warn">${error.message}<//>
    ${refused && html`<p class="soft">Open the latest URL printed by this command:</p><${Command} text="muster console" />`}
  </div></div></main>`
