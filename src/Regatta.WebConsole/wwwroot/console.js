// Chooses the page by the address. A page belongs to one identity with one set of rights, and ends with them.

import { access } from './access.js'
import { call } from './api.js'
import { backups } from './backups.js'
import { showTitle, showUser } from './header.js'
import { describeChange, fetchIdentity, hasSameRights } from './identity.js'
import { keys } from './keys.js'
import { onAccessError } from './loader.js'
import { log } from './log.js'
import { keyName } from './names.js'
import { nodes } from './nodes.js'
import { button, command, confirmDiscard, element, modal, notice, setText } from './page.js'
import { releases } from './releases.js'
import { useIdentity } from './rights.js'
import { currentRoute } from './routes.js'
import { beginSignIn, finishSignIn, hasToken, signOut, useToken } from './session.js'
import { sites } from './sites.js'
import { stalenessNotice } from './staleness.js'
import { tables } from './tables.js'
import { timeline } from './timeline.js'

const failedSignIn = await finishSignIn().catch(error => error)
const main = document.querySelector('main')
const account = document.getElementById('account')
const identityChange = notice('late')
const pageArea = element('div')
const identityInterval = 2000
/** @type {Page} */ const blankPage = { content: [] }
let page = blankPage
/** @type {string} */ let pageName
/** @type {import('./identity.js').Identity} */ let identity
let identityChecks = 0

// Several parts of a page can be refused. The user is asked to sign in only once.
let hasAskedToSignIn = false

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
  const name = `${route.section}/${route.table}`
  const isNewPage = name !== pageName
  hasAskedToSignIn = !!document.getElementById('token')
  if (page === blankPage) main.replaceChildren(identityChange.node, stalenessNotice(), pageArea)
  else if (isNewPage) main.focus({ preventScroll: true })
  if (isNewPage) page = create(route.table)
  pageName = name
  // A page starts to load when it enters the document, so it must know its route before.
  page.navigate?.(route, takeUnsavedEdit())
  if (isNewPage) pageArea.replaceChildren(...page.content)
  showTitle(keyName(route.path), title)
  setText(account, offersSignOut() ? 'Sign out' : 'Sign in')
  const current = route.table ? '#/tables' : `#/${route.section}`
  for (const link of document.querySelectorAll('nav a'))
    link.setAttribute('aria-current', link.getAttribute('href') === current ? 'page' : 'false')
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
  page = blankPage
  pageName = undefined
  for (const dialog of document.querySelectorAll('dialog')) {
    if (dialog.querySelector('#token')) continue
    dialog.close()
    dialog.remove()
  }
  pageArea.replaceChildren()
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
  if (hasChanged || next?.rules) useIdentity(next)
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

/** @param {import('./errors.js').ApiError} error */
function handleAccessError(error) {
  checkIdentity()
  if (error.code !== 'unauthenticated' || hasAskedToSignIn) return
  hasAskedToSignIn = true
  signIn(hasToken() && error.message)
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
    element('p', { class: 'soft' }, 'An administrator can create a token with ', command('regatta access token create NAME'), '.'),
    element('label', {}, 'Token', token),
    element('div', { class: 'bar end' }, button('Cancel', () => dialog.close()), element('button', { class: 'primary' }, 'Continue')))
}

account.addEventListener('click', () => offersSignOut() ? signOut() : signIn())
addEventListener('hashchange', event => {
  if (isDirty() && !confirmDiscard()) return history.pushState(null, '', event.oldURL)
  unsaved = undefined
  identityChange.show()
  document.querySelector('dialog')?.close()
  show()
})
addEventListener('beforeunload', event => isDirty() && event.preventDefault())
document.addEventListener('visibilitychange', checkIdentity)
onAccessError(handleAccessError)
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
