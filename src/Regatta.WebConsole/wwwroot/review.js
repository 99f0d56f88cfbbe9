// The dialog that saves, deletes or reverts a key: it shows the difference, asks for a message, and writes by compare.

import { decode } from './bytes.js'
import { diffView } from './diff.js'
import { ApiError } from './errors.js'
import { keyName } from './names.js'
import { otherChange } from './other-change.js'
import { button, element } from './page.js'
import { recordSave } from './rollout.js'
import { messageInput, writeDialog } from './write.js'

/**
 * @typedef {object} ReviewResult
 * @property {'written' | 'merge' | 'discard'} action After a conflict, the user can merge the two changes or discard their own.
 * @property {KeyRecord | null} record The key as it is now.
 */

export const leasedKeyMessage = 'This key has a lease, so it cannot be edited here: saving it would stop it from expiring.'

/** @param {KeyRecord | null} base @param {KeyRecord | null} record */
function conflictError(base, record) {
  const conflict = !record ? 'was deleted in the meantime' : base ? `was changed in revision ${record.modRevision}` : 'already exists'
  return new ApiError({ code: 'aborted', message: `The key ${conflict}. The difference now shows what you would overwrite.` })
}

/**
 * @param {TableClient} table
 * @param {PendingWrite} write
 * @returns {Promise<ReviewResult | undefined>} Undefined if the user has closed the dialog.
 */
export async function review(table, { verb, key, base, value, revision, warning }) {
  const author = element('div')
  const area = element('div')
  const lease = element('p', { class: 'notice late' }, leasedKeyMessage)
  const message = messageInput('Why are you making this change?')

  function compare() {
    area.replaceChildren(diffView(base?.value, value))
    lease.hidden = !base?.lease || value === null || !!revision
    dialog.setReady(lease.hidden)
  }

  /** @param {KeyRecord | null} record */
  const hasValue = record => (record?.value ?? null) === value

  /** @returns {Promise<ReviewResult>} */
  async function send() {
    const text = message.value.trim()
    const { succeeded, record } = await (revision ? table.revert(key, base, revision, text) : table.swap(key, base, value, text))
    // The value may be there already, from an earlier attempt whose reply was lost.
    if (succeeded || hasValue(record)) return { action: 'written', record }
    const error = conflictError(base, record)
    showConflict(record)
    throw error
  }

  /** @returns {import('./write.js').Attempt<ReviewResult>} */
  function prepare() {
    const before = base
    /** @param {AbortSignal} signal @returns {Promise<ReviewResult | undefined>} */
    async function findResult(signal) {
      const record = await table.get(key, before, signal)
      const isNewer = !record || !before || BigInt(record.modRevision) > BigInt(before.modRevision)
      if (isNewer && hasValue(record)) return { action: 'written', record }
    }
    return { send, findResult }
  }

  /** @param {KeyRecord | null} record */
  function showConflict(record) {
    base = record
    compare()
    author.replaceChildren(otherChange(table, key, record))
    dialog.submit.textContent = value === null ? 'Delete anyway' : 'Overwrite'
    dialog.submit.className = 'danger'
    if (verb !== 'Save') return
    const discard = button('Discard mine', () => dialog.finish({ action: 'discard', record }))
    const merge = button('Merge in the editor', () => dialog.finish({ action: 'merge', record }), 'primary')
    merge.hidden = !record || !!record.lease || decode(record.value) === null || decode(value) === null
    dialog.offer(discard, merge)
  }

  const dialog = writeDialog(
    { title: `${verb} ${keyName(key)}`, verb: warning ? `${verb} anyway` : verb, isDangerous: value === null, prepare },
    author, element('p', { class: 'notice late' }, warning || ''), area, lease, element('label', {}, 'Message (optional)', message))
  compare()
  const result = await dialog.closed
  if (result?.action === 'written' && result.record) recordSave(table, result.record.modRevision)
  return result
}
