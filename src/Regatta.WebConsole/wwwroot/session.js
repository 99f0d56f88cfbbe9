// The user's token, kept in this browser tab only. Sign-in by OpenID Connect uses the authorization code flow with PKCE (RFC 7636).
// The browser talks to the issuer itself, so it also works at a node that cannot reach the issuer.

/**
 * @typedef {{ id: string, secret?: string, endpoint: string }} Client
 * @typedef {{ token?: string, client?: Client, refreshToken?: string, renewAt?: number, expiry?: number, asksAgain?: boolean }} Session
 * @typedef {{ issuer?: string, client?: Client, state?: string, nonce?: string, verifier?: string, hash?: string }} Attempt
 * @typedef {{ session: Session, attempt: Attempt }} Stored
 */

// A proxy may serve the consoles of unrelated sites under one origin.
/** @param {string} name */
const keyOf = name => `regatta-${name}:${location.pathname}`
/** @type {<Name extends keyof Stored>(name: Name) => Stored[Name]} */
const load = name => JSON.parse(sessionStorage.getItem(keyOf(name))) ?? {}
/** @type {<Name extends keyof Stored>(name: Name, value: Stored[Name]) => void} */
const save = (name, value) => sessionStorage.setItem(keyOf(name), JSON.stringify(value))

const redirectUri = location.origin + location.pathname
/** @param {ArrayBuffer | Uint8Array} bytes */
const base64url = bytes =>
  btoa(String.fromCharCode(...new Uint8Array(bytes))).replace(/[+/=]/g, sign => ({ '+': '-', '/': '_' })[sign] ?? '')
const random = () => base64url(crypto.getRandomValues(new Uint8Array(32)))
/** @param {string} token @returns {{ iat: number, exp: number, nonce?: string }} */
const claimsOf = token => JSON.parse(atob(token.split('.')[1].replaceAll('-', '+').replaceAll('_', '/')))
const issuerTimeout = 10_000
/** @type {Promise<void>} */ let renewing

/**
 * Identifies the user from now on.
 * @param {string} token
 */
export const useToken = token => save('session', { token })

export const hasToken = () => !!load('session').token

export function signOut() {
  // Otherwise the issuer's cookie would sign the next person in as this one.
  save('session', { asksAgain: true })
  location.reload()
}

/** The token for the next call. An ID token is renewed after half of its lifetime, if the issuer gave a refresh token. */
export async function currentToken() {
  const session = load('session')
  if (session.refreshToken && Date.now() >= session.renewAt) renewing ??= renew(session).finally(() => renewing = undefined)
  if (Date.now() >= session.expiry) await renewing
  return load('session').token
}

/**
 * The issuer's cookie picks the last account again. That is right only for a first sign-in, and after a token has expired.
 * @param {Session} session
 */
function needsOtherAccount({ token, expiry = Infinity, asksAgain }) {
  const hasUnexpiredToken = !!token && Date.now() < expiry
  return asksAgain || hasUnexpiredToken
}

/**
 * Sends the browser to the issuer's page.
 * @param {v1ext.SignInInfo} info
 */
export async function beginSignIn({ issuer, clientId, browser }) {
  if (!browser) throw new Error(`This node does not know the sign-in page of ${issuer}. Use another node, or a token.`)
  if (!isSecureContext) throw new Error('Open the console with https:// to sign in.')
  const [state, nonce, verifier] = [random(), random(), random()]
  const prompt = needsOtherAccount(load('session')) && 'login'
  const client = { id: browser.clientId || clientId, secret: browser.publicSecret, endpoint: browser.tokenEndpoint }
  save('attempt', { issuer, client, state, nonce, verifier, hash: location.hash })
  const url = new URL(browser.authorizationEndpoint)
  const query = {
    response_type: 'code', client_id: client.id, redirect_uri: redirectUri, scope: browser.scopes.join(' '), state, nonce,
    code_challenge: base64url(await crypto.subtle.digest('SHA-256', new TextEncoder().encode(verifier))), code_challenge_method: 'S256',
    ...(prompt && { prompt }),
  }
  for (const [name, value] of Object.entries(query)) url.searchParams.set(name, value)
  location.assign(url)
}

/** Takes the issuer's answer from the address, if it has one, and returns to the page where the sign-in began. */
export async function finishSignIn() {
  const response = Object.fromEntries(new URLSearchParams(location.search))
  if (!response.state) return
  const { issuer, client, state, nonce, verifier, hash = '' } = load('attempt')
  save('attempt', {})
  history.replaceState(null, '', redirectUri + hash)
  const wrongTabError = new Error('This sign-in was not started in this tab. Try again.')
  if (response.state !== state || (response.iss ?? issuer) !== issuer) throw wrongTabError
  if (response.error) {
    // The issuer may have refused this account.
    save('session', { ...load('session'), asksAgain: true })
    throw signInError(response)
  }
  const session = await requestToken(client,
    { grant_type: 'authorization_code', code: response.code, redirect_uri: redirectUri, code_verifier: verifier })
  if (claimsOf(session.token).nonce !== nonce) throw wrongTabError
  save('session', session)
}

/** @param {Session} session */
async function renew(session) {
  // After a failure the old token serves until it expires. Then the node asks for a new sign-in.
  const next = await requestToken(session.client, { grant_type: 'refresh_token', refresh_token: session.refreshToken })
    .catch(() => ({ ...session, renewAt: Date.now() + issuerTimeout }))
  if (load('session').token === session.token) save('session', next)
}

/** @param {Client} client @param {Record<string, string>} grant @returns {Promise<Session>} */
async function requestToken(client, grant) {
  const body = new URLSearchParams({ client_id: client.id, ...(client.secret && { client_secret: client.secret }), ...grant })
  const signal = AbortSignal.timeout(issuerTimeout)
  const reply = await fetch(client.endpoint, { method: 'POST', body, signal }).then(response => response.json()).catch(() => {
    throw new Error(`The identity provider did not answer, or does not allow requests from ${location.origin}.`)
  })
  if (!reply.id_token) throw signInError(reply)
  const { iat, exp } = claimsOf(reply.id_token)
  const lifetime = (exp - iat) * 1000
  const refreshToken = reply.refresh_token ?? grant.refresh_token
  return { token: reply.id_token, client, refreshToken, renewAt: Date.now() + lifetime / 2, expiry: Date.now() + lifetime }
}

/** @param {{ error?: string, error_description?: string }} response */
const signInError = response =>
  new Error(`The identity provider refused the sign-in: ${response.error_description ?? response.error ?? 'no ID token'}`)
