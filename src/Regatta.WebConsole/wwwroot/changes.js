// The changes of a release, a rollback or a draft: one entry per key, which opens to show the difference.

import { call, longCall } from './api.js'
import { printable } from './bytes.js'
import { element, wrappingKey } from './page.js'
import { diffView } from './review.js'
import { count } from './text.js'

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
      element('summary', {}, element('span', { class: 'grow mono' }, ...wrappingKey(printable(atob(key)))),
        element('span', { class: 'soft small' }, action)))
    details.addEventListener('toggle', async () => {
      const view = await diffView(before && atob(before), after && atob(after))
      views.push(view)
      details.append(view.node)
    }, { once: true })
    return element('li', {}, details)
  }

  /**
   * @param {{ release?: Int64, rollbackTo?: string }} subject Empty for the draft.
   * @returns What is shown, or undefined after an error.
   */
  async function load(subject) {
    close()
    const { signal } = loading = new AbortController()
    node.replaceChildren(element('p', { class: 'empty' }, 'Loading…'))
    try {
      const diff = await call('regatta.v1ext.Releases/Diff', { table, ...subject, limit: maxKeys },
        AbortSignal.any([signal, AbortSignal.timeout(longCall.timeout)]), longCall.headers)
      const { changes = [], more, violations = [], warnings = [], counts: { added = 0, changed = 0, deleted = 0 } } = diff
      const command = subject.release ? `log ${table} --release ${subject.release}`
        : diff.rollbackTo ? `rollback ${table} --to ${diff.rollbackTo} --dry-run` : `start ${table} --dry-run`
      node.replaceChildren(
        ...[...violations.map(text => `Guard violated: ${text}`), ...warnings.map(text => `Warning: ${text}`)]
          .map(text => element('p', { class: 'notice late' }, text)),
        element('p', { class: 'notice late', hidden: !more },
          `${count(added, 'key')} created, ${changed} changed and ${deleted} deleted. This list has only the first ${changes.length}. `
          + 'To see all, run ', element('code', {}, `regatta release ${command}`)),
        changes.length ? element('ol', { class: 'history' }, ...changes.map(entry)) : element('p', { class: 'empty' }, 'No changes.'))
      return diff
    } catch (error) {
      if (!signal.aborted) node.replaceChildren(element('p', { class: 'notice bad', role: 'alert' }, error.message))
    }
  }

  return { node, load, close }
}
