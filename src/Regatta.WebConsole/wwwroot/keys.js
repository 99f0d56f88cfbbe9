// A table's page: the list of keys, and next to it the pane that the address selects.

import { folderOf } from './bytes.js'
import { folderPane } from './folder.js'
import { keyPane } from './key.js'
import { listing } from './listing.js'
import { loader } from './loader.js'
import { keyName } from './names.js'
import { newKeyPane } from './new-key.js'
import { element } from './page.js'
import { mayEditIn } from './rights.js'
import { linkTo, linkToLog, linkToReleases } from './routes.js'
import { draftOf, isStaged, tableOf } from './staging.js'
import { openTable } from './store.js'
import { allTables } from './tables.js'

/** @param {string} table @param {Bytes} folder */
function breadcrumbs(table, folder) {
  let path = ''
  return [element('a', { href: linkTo(table) }, table), ...(folder.match(/[^/]*\//g) ?? []).map(part =>
    element('a', { href: linkTo(table, 'folder', path += part) }, keyName(part.slice(0, -1) || part)))]
}

/** @param {string} name @returns {Page} */
export function keys(name) {
  const table = openTable(name)
  const headline = element('h1', { class: 'crumbs' })
  const create = element('a', { class: 'button', hidden: true }, 'New key')
  const log = element('a', { class: 'button' }, 'Log')
  const entries = listing(table)
  const details = element('section', { class: 'card pane', 'aria-label': 'Details' })
  const browser = element('div', { class: 'browser' }, entries.node, details)
  const staging = element('p', { class: 'notice soft', hidden: true },
    name === draftOf(name) ? 'This is a draft. Readers see your changes once they are released. '
      : 'This table changes only through releases. ',
    element('a', { href: linkToReleases(tableOf(name)) }, 'View releases'))
  /** @type {Pane} */ let pane
  /** @type {UnsavedEdit} */ let editToResume

  // The table that takes the edits. If the user cannot list tables, the error of a refused save names the draft.
  const editing = allTables({ timeout: 3000 }).catch(/** @returns {[]} */ () => []).then(tables =>
    isStaged(name, new Set(tables.map(row => row.name))) ? openTable(draftOf(name)) : table)

  /** @param {Route} route @param {UnsavedEdit} [edit] */
  function navigate({ view, path }, edit) {
    const key = view === 'key' && path ? path : undefined
    const folder = entries.open(key ? folderOf(key) : path, key)
    headline.replaceChildren(...breadcrumbs(name, folder))
    browser.classList.toggle('editing', !!key || view === 'new')
    log.href = linkToLog(name, folder)
    editToResume = edit
    pane = undefined
    const area = element('div', { class: 'pane-content' })

    async function fetch() {
      const target = await editing
      if (key) return { target, opened: await keyPane(table, key, target.name !== name, edit) }
      return { target, opened: view === 'new' ? await newKeyPane(target, folder, edit) : folderPane(table, folder) }
    }

    /** @param {Awaited<ReturnType<typeof fetch>>} result */
    function show({ target, opened }) {
      staging.hidden = target === table
      create.href = linkTo(target.name, 'new', folder)
      create.hidden = !mayEditIn(target.name, folder)
      pane = opened
      area.replaceChildren(...pane.content)
      /** @type {HTMLElement} */ const first = area.querySelector('[autofocus]')
      first?.focus()
    }

    details.replaceChildren(loader({ fetch, show, isTimeless: true }, area).node)
  }

  return {
    content: [element('div', { class: 'title bar' }, headline, element('div', { class: 'bar' }, log, create)), staging, browser],
    navigate,
    isDirty: () => pane ? pane.isDirty?.() : !!editToResume,
    unsavedEdit: () => pane ? pane.unsavedEdit?.() : editToResume,
  }
}
