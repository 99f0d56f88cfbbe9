// Chooses the page by the address, and keeps it fresh. A page belongs to one identity with one set of rights, and ends with them.

import { access } from './access.js'
import { call } from './api.js'
import { backups } from './backups.js'
import { printable } from './bytes.js'
import { refreshHeader, showTitle, showUser } from './header.js'
import { describeChange, fetchIdentity, hasSameRights } from './identity.js'
import { keys } from './keys.js'
import { log } from './log.js'
import { nodes } from './nodes.js'
import { button, element, modal, notice, setText } from './page.js'
import { releases } from './releases.js'
import { currentRoute } from './routes.js'
import { beginSignIn, finishSignIn, hasToken, signOut, useToken } from './session.js'
import { sites } from './sites.js'
import { tables } from './tables.js'
import { timeline } from './timeline.js'

const failedSignIn = await finishSignIn().catch(error => error)
const main = document.querySelector('main')
const account = document.getElementById('account')
const problem = notice('bad')
const identityChange = notice('late')
const refreshTimeout = 10_000
const identityInterval = 2000
/** @type {Page} */ const blankPage = { content: [], refresh: async () => {}, interval: refreshTimeout }
let page = blankPage
/** @type {string} */ let pageName
/** @type {AbortController} */ let polling
/** @type {import('./identity.js').Identity} */ let identity
let identityChecks = 0

// An edit whose page was discarded. It stays out of sight until its author is back. Without an author, it was made before signing in.
/** @type {{ author: string, edit: UnsavedEdit }} */ let unsaved

const isDirty = () => !!unsaved || !!page.isDirty?.()

// Signing out reloads the tab, so an author whose token has ended needs another way back to their edit.
const offersSignOut = () => hasToken() && !unsaved

/** @param {Route} route @returns {[string, (table: string) => Page]} */
function pageFor({ section, table }) {
  switch (section) {
    case 'nodes': return ['Nodes', nodes]
    case 'timeline': return ['Timeline', timeline]
    case 'backups': return ['Backups', backups]
    case 'access': return ['Access', access]
    case 'tables': return table ? [table, keys] : ['Tables', tables]
    case 'log': return table ? [`Log of ${table}`, log] : ['Tables', tables]
    case 'releases': return table ? [`Releases of ${table}`, releases] : ['Tables', tables]
    default: return ['Sites', sites]
  }
}

function show() {
  const route = currentRoute()
  const [title, create] = pageFor(route)
  if (pageName !== `${route.section}/${route.table}`) {
    pageName = `${route.section}/${route.table}`
    if (page !== blankPage) main.focus({ preventScroll: true })
    page.close?.()
    page = create(route.table)
    main.replaceChildren(identityChange.node, problem.node, ...page.content)
  }
  page.navigate?.(route, takeUnsavedEdit())
  showTitle(printable(route.path), title)
  const current = route.table ? '#/tables' : `#/${route.section}`
  for (const link of document.querySelectorAll('nav a'))
    link.setAttribute('aria-current', link.getAttribute('href') === current ? 'page' : 'false')
  poll()
}

function takeUnsavedEdit() {
  if (!unsaved || !identity || identity.problem) return
  const { author, edit } = unsaved
  unsaved = undefined
  return !author || author === identity.name ? edit : undefined
}

/** Removes the page with all that it has fetched, and its dialogs. */
function discardPage() {
  const edit = page.unsavedEdit?.()
  if (edit) unsaved = { author: identity?.name ?? '', edit }
  polling?.abort()
  page.close?.()
  page = blankPage
  pageName = undefined
  for (const dialog of document.querySelectorAll('dialog')) {
    if (dialog.querySelector('#token')) continue
    dialog.close()
    dialog.remove()
  }
  problem.show()
  main.replaceChildren()
  showUser('')
}

/** Builds the page if there is none, and builds it again if the user or their rights have changed. */
async function checkIdentity() {
  const check = ++identityChecks
  const next = await fetchIdentity()
  if (check !== identityChecks) return
  const hasChanged = next && !(identity && hasSameRights(identity, next))
  if (hasChanged) {
    discardPage()
    identityChange.show(identity && describeChange(identity, next))
    showUser(next.name)
  }
  if (next) identity = next
  if (page === blankPage) show()
}

// This also runs while the tab is hidden, and while the page has stopped asking for data.
async function watchIdentity() {
  while (true) {
    await checkIdentity()
    await new Promise(resolve => setTimeout(resolve, identityInterval))
  }
}

async function poll() {
  polling?.abort()
  const { signal } = polling = new AbortController()
  setText(account, offersSignOut() ? 'Sign out' : 'Sign in')
  while (!signal.aborted && !document.hidden) {
    const error = await page.refresh(AbortSignal.any([signal, AbortSignal.timeout(refreshTimeout)])).then(() => {}, failure => failure)
    if (signal.aborted) return
    problem.show(error?.code === 'unauthenticated' ? 'Sign in to see this page.' : error?.message)
    if (error?.code !== 'unauthenticated') refreshHeader()
    // What the page shows may no longer be true. Unsaved edits must stay within reach, though.
    main.classList.toggle('failed', !!error && !page.isDirty?.())
    if (error?.code === 'unauthenticated' || error?.code === 'permission_denied') checkIdentity()
    if (error?.code === 'unauthenticated') return signIn(hasToken() && error.message)
    // Each refused call is a line in the audit log.
    if (error?.code === 'permission_denied') return
    await new Promise(resolve => setTimeout(resolve, page.interval))
  }
}

/** @param {string | false} [reason] */
function signIn(reason) {
  if (document.getElementById('token')) return
  const token = element('input', { id: 'token', type: 'password', autocomplete: 'current-password', required: true, pattern: '[ -~]+' })
  const errorNotice = notice('bad')
  const submit = () => {
    useToken(token.value.trim())
    dialog.close()
    dialog.remove()
    discardPage()
    identity = undefined
    checkIdentity()
  }
  const provider = element('div', { class: 'bar' })
  call('regatta.v1ext.Access/GetSignIn').then(site => {
    if (!site.issuer) return
    const begin = button(`Sign in with ${new URL(site.issuer).host}`,
      () => beginSignIn(site).catch(error => errorNotice.show(error.message)), 'primary')
    provider.append(begin)
    if (!token.value) begin.focus()
  }, error => errorNotice.show(error.message))
  errorNotice.show(reason)
  const dialog = modal('Sign in', submit, errorNotice.node, provider,
    element('p', { class: 'soft' }, 'An administrator can create a token with ',
      element('code', {}, 'regatta access token create NAME'), '.'),
    element('label', {}, 'Token', token),
    element('div', { class: 'bar end' }, button('Cancel', () => dialog.close()), element('button', { class: 'primary' }, 'Continue')))
}

account.addEventListener('click', () => offersSignOut() ? signOut() : signIn())
addEventListener('hashchange', event => {
  if (isDirty() && !confirm('Discard your unsaved changes?')) return history.pushState(null, '', event.oldURL)
  unsaved = undefined
  identityChange.show()
  document.querySelector('dialog')?.close()
  show()
})
addEventListener('beforeunload', event => isDirty() && event.preventDefault())
document.addEventListener('visibilitychange', () => {
  checkIdentity()
  poll()
})
addEventListener('keydown', event => {
  const target = (event.ctrlKey || event.metaKey) && document.getElementById({ k: 'filter', s: 'save' }[event.key])
  if (!target || event.defaultPrevented) return
  event.preventDefault()
  if (document.querySelector('dialog')) return
  if (target instanceof HTMLInputElement) target.select()
  else target.click()
})
document.querySelector('.skip').addEventListener('click', event => {
  event.preventDefault()
  main.focus()
})
if (failedSignIn) signIn(failedSignIn.message)
watchIdentity()
