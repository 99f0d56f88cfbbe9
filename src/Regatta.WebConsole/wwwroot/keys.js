// A table's page: the list of keys, and next to it the pane that the address selects.

import { folderOf, printable } from './bytes.js'
import { folderPane } from './folder.js'
import { keyPane, newKeyPane } from './key.js'
import { listing } from './listing.js'
import { element } from './page.js'
import { linkTo, linkToLog, linkToReleases } from './routes.js'
import { draftOf, isStaged, tableOf } from './staging.js'
import { openTable } from './store.js'
import { allTables } from './tables.js'

/** @param {string} table @param {Bytes} folder */
function breadcrumbs(table, folder) {
  let path = ''
  return [element('a', { href: linkTo(table) }, table), ...(folder.match(/[^/]*\//g) ?? []).map(part =>
    element('a', { href: linkTo(table, 'folder', path += part) }, printable(part.slice(0, -1) || part)))]
}

/** @param {string} name @returns {Page} */
export function keys(name) {
  const table = openTable(name)
  const headline = element('h1', { class: 'crumbs' })
  const create = element('a', { class: 'button' }, 'New key')
  const log = element('a', { class: 'button' }, 'Log')
  const entries = listing(table)
  const details = element('section', { class: 'card pane', 'aria-label': 'Details' })
  const browser = element('div', { class: 'browser' }, entries.node, details)
  const staging = element('p', { class: 'notice soft', hidden: true },
    name === draftOf(name) ? 'This is a draft. Readers see your changes once they are released. '
      : 'This table changes only through releases. ',
    element('a', { href: linkToReleases(tableOf(name)) }, 'View releases'))
  /** @type {Promise<Pane>} */ let opening
  /** @type {Pane} */ let pane
  /** @type {UnsavedEdit} */ let editToResume

  // The table that takes the edits. If the user cannot list tables, the error of a refused save names the draft.
  const editing = allTables(AbortSignal.timeout(3000)).catch(/** @returns {[]} */ () => []).then(tables => {
    staging.hidden = !isStaged(name, new Set(tables.map(row => row.name)))
    return staging.hidden ? table : openTable(draftOf(name))
  })

  /** @param {Route} route @param {UnsavedEdit} [edit] */
  function navigate({ view, path }, edit) {
    editToResume = edit
    const key = view === 'key' && path ? path : undefined
    const folder = key ? folderOf(key) : path
    headline.replaceChildren(...breadcrumbs(name, folder))
    browser.classList.toggle('editing', !!key || view === 'new')
    log.href = linkToLog(name, folder)
    entries.open(folder, key)
    pane?.close()
    pane = undefined
    details.replaceChildren()
    opening = editing.then(target => {
      create.href = linkTo(target.name, 'new', folder)
      if (key) return keyPane(table, key, target.name !== name, edit)
      return view === 'new' ? newKeyPane(target, folder, edit) : folderPane(table, folder)
    })
  }

  /** @param {AbortSignal} signal */
  async function refreshPane(signal) {
    const opened = await opening
    signal.throwIfAborted()
    if (!pane) {
      pane = opened
      details.append(...pane.content)
      /** @type {HTMLElement} */ const first = details.querySelector('[autofocus]')
      first?.focus()
    }
    await pane.refresh?.(signal)
  }

  return {
    content: [element('div', { class: 'title bar' }, headline, element('div', { class: 'bar' }, log, create)), staging, browser],
    navigate,
    refresh: signal => Promise.all([entries.refresh(signal), refreshPane(signal)]),
    interval: 1500,
    isDirty: () => pane ? pane.isDirty?.() : !!editToResume,
    unsavedEdit: () => pane ? pane.unsavedEdit?.() : editToResume,
    close: () => [entries, pane].forEach(part => part?.close()),
  }
}
