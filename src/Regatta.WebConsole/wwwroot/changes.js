// The changes of a release or a draft: one entry per key, which opens to show the difference.

import { call } from './api.js'
import { printable } from './bytes.js'
import { element } from './page.js'
import { diffView } from './review.js'

const maxKeys = 100
const expandedKeys = 3

/** @param {string} table */
export function changeList(table) {
  const node = element('div')
  /** @type {DiffView[]} */ const views = []
  /** @type {AbortController} */ let loading

  function close() {
    loading?.abort()
    views.splice(0).forEach(view => view.close())
  }

  /** @param {v1ext.ValueChange} change @param {number} index */
  function entry({ key, before, after }, index) {
    const action = before === undefined ? 'Created' : after === undefined ? 'Deleted' : 'Changed'
    const details = element('details', { open: index < expandedKeys },
      element('summary', {}, element('span', { class: 'grow mono' }, printable(atob(key))),
        element('span', { class: 'soft small' }, action)))
    details.addEventListener('toggle', async () => {
      const view = await diffView(before && atob(before), after && atob(after))
      views.push(view)
      details.append(view.node)
    }, { once: true })
    return element('li', {}, details)
  }

  /** @param {Int64} [release] Undefined for the draft. */
  async function load(release) {
    close()
    const { signal } = loading = new AbortController()
    node.replaceChildren(element('p', { class: 'empty' }, 'Loading…'))
    try {
      const { changes = [], more, violations = [] } = await call('regatta.v1ext.Releases/Diff', { table, release, limit: maxKeys }, signal)
      node.replaceChildren(
        ...violations.map(text => element('p', { class: 'notice late' }, `Guard violated: ${text}`)),
        changes.length ? element('ol', { class: 'history' }, ...changes.map(entry)) : element('p', { class: 'empty' }, 'No changes.'),
        element('p', { class: 'empty', hidden: !more }, 'To see the rest, run ',
          element('code', {}, release ? `regatta release log ${table} --release ${release}` : `regatta release start ${table} --dry-run`)))
    } catch (error) {
      if (!signal.aborted) node.replaceChildren(element('p', { class: 'notice bad', role: 'alert' }, error.message))
    }
  }

  return { node, load, close }
}
