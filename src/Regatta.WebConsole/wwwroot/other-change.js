// Who made the change that conflicts with the user's.

import { loader } from './loader.js'
import { element, setText } from './page.js'
import { time } from './text.js'

// Others may have written again since the conflict.
const searchedChanges = 10

/** @param {KeyChange} [change] */
function describe(change) {
  if (!change) return 'The history does not say who made that change.'
  const { revision, author, timeMs, message } = change
  const when = timeMs ? `, ${time(timeMs)}` : ''
  return `Revision ${revision} is by ${author || 'an unknown author'}${when}${message ? `: ${message}` : '.'}`
}

/** @param {TableClient} table @param {Bytes} key @param {KeyRecord | null} record The key after that change. */
export function otherChange(table, key, record) {
  const line = element('p', { class: 'soft' })
  return loader({
    fetch: signal => table.history(key, searchedChanges, signal),
    show: changes => setText(line, describe(changes.find(change => change.record?.modRevision === record?.modRevision))),
    isTimeless: true,
    loadingText: '',
  }, line).node
}
