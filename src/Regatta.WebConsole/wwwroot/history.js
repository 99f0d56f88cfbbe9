// The changes of a key, each with its difference and a way back to it.

import { diffView } from './diff.js'
import { loader } from './loader.js'
import { button, command, element, list } from './page.js'
import { rollout } from './rollout.js'
import { time } from './text.js'

/** @typedef {{ change: KeyChange, previous?: KeyChange, isLatest: boolean }} HistoryEntry */

const maxChanges = 100

/**
 * It does not poll, because the node may have to search the changelog. Reload it when the key changes.
 * @param {TableClient} table
 * @param {Bytes} key
 * @param {false | ((change: KeyChange) => void)} onRevert
 */
export function keyHistory(table, key, onRevert) {
  const entries = element('ol', { class: 'history', 'aria-label': 'History' })
  const none = element('p', { class: 'empty' }, "The table's changelog has no changes of this key. Look for older values in a backup.")
  const older = element('p', { class: 'empty' }, 'For older changes, run ', command('regatta kv history'), '.')

  /** @param {HistoryEntry} entry */
  function row({ change, previous, isLatest }) {
    const { revision, record, message, author, timeMs } = change
    const action = !record ? 'Deleted' : record.version === '1' ? 'Created' : 'Changed'
    const revert = button('Revert to this revision', () => onRevert && onRevert(change))
    const body = element('div')
    const details = element('details', { open: isLatest, ontoggle: () => body.replaceChildren(...details.open ? opened() : []) },
      element('summary', {},
        element('strong', {}, `Revision ${revision}`), element('span', { class: 'grow' }, message ? `${action}: ${message}` : action),
        element('span', { class: 'soft small' }, [author, timeMs && time(timeMs)].filter(Boolean).join(' · '))),
      body)
    const opened = () => [
      element('p', { class: 'soft', hidden: !!previous || action === 'Created' }, 'The previous value is no longer in the history.'),
      diffView(previous?.record?.value, record?.value),
      element('div', { class: 'bar apart' }, rollout(table, revision), revert)]
    /** @param {HistoryEntry} entry */
    const update = entry => {
      revert.hidden = entry.isLatest || !record || !onRevert
    }
    return { node: element('li', {}, details), update }
  }

  /** @param {KeyChange[]} changes */
  function show(changes) {
    const shown = changes.slice(0, maxChanges).map((change, index) => ({ change, previous: changes[index + 1], isLatest: index === 0 }))
    // A table that was created again reuses revisions.
    list(entries, shown, ({ change }) => `${change.revision} ${change.timeMs}`, row)
    none.hidden = changes.length > 0
    older.hidden = changes.length <= maxChanges
  }

  return loader({ fetch: signal => table.history(key, maxChanges + 1, signal), show }, entries, none, older)
}
