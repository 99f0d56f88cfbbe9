// Every write goes through this dialog: it shows the difference, asks for a message, and saves by compare.

import { decode, editable, printable } from './bytes.js'
import { button, element, modal, notice } from './page.js'
import { recordSave } from './rollout.js'
import { size } from './text.js'

export const leasedKeyMessage = 'This key has a lease, so it cannot be edited here: saving it would stop it from expiring.'

// 340 characters are at most 1,020 bytes; the limit is 1,024.
/** @param {string} placeholder */
export const messageInput = placeholder => element('input', { maxlength: 340, autofocus: true, placeholder })

/**
 * Shows how two values differ. A missing value means that the key does not exist.
 * @param {Bytes} [before]
 * @param {Bytes} [after]
 * @returns {Promise<DiffView>}
 */
export async function diffView(before, after) {
  const [old, next] = [before, after].map(value => editable(value ?? ''))
  if (!old || !next) {
    /** @param {Bytes} [value] */
    const describe = value => typeof value === 'string' ? size(value.length) : 'no key'
    return { node: element('p', { class: 'code empty' }, `Binary data: ${describe(before)} → ${describe(after)}`), close() {} }
  }
  const { diff } = await import('./editor.js')
  // A change of the line endings or the byte order mark must be visible.
  return before && after && old.format !== next.format ? diff(decode(before), decode(after)) : diff(old.text, next.text)
}

/**
 * @param {TableClient} table
 * @param {PendingWrite} write
 * @returns The key's new record, null if it was deleted, or undefined if the user has cancelled.
 */
export async function review(table, { verb, key, base, value, revision, warning }) {
  const warningNotice = notice('late')
  const problem = notice('bad')
  const area = element('div')
  const lease = element('p', { class: 'notice late' }, leasedKeyMessage)
  const text = messageInput('Why are you making this change?')
  const cancel = button('Cancel', () => dialog.close())
  const submit = element('button', { class: value === null ? 'danger' : 'primary' }, warning ? `${verb} anyway` : verb)
  /** @type {DiffView} */ let view
  /** @type {KeyRecord | null} */ let saved

  async function compare() {
    view?.close()
    view = await diffView(base?.value, value)
    area.replaceChildren(view.node)
    lease.hidden = !base?.lease || value === null || !!revision
    submit.disabled = !lease.hidden
  }

  async function save() {
    submit.disabled = cancel.disabled = true
    try {
      const trimmedMessage = text.value.trim()
      const { succeeded, record } =
        await (revision ? table.revert(key, base, revision, trimmedMessage) : table.swap(key, base, value, trimmedMessage))
      // The value may be there already, from an earlier attempt whose reply was lost.
      if (succeeded || (record?.value ?? null) === value) {
        saved = record
        if (record) recordSave(table, record.modRevision)
        return dialog.close()
      }
      const conflict = !record ? 'was deleted in the meantime' : base ? `was changed in revision ${record.modRevision}` : 'already exists'
      base = record
      await compare()
      problem.show(`Nothing was saved: the key ${conflict}. The difference now shows what you would overwrite.`)
      submit.textContent = value === null ? 'Delete anyway' : 'Overwrite'
      submit.className = 'danger'
    } catch (error) {
      problem.show(error.code === 'unauthenticated' ? 'Sign in to make this change. Your edits stay in the editor.' : error.message)
    }
    submit.disabled = !lease.hidden
    cancel.disabled = false
    // A second press of Enter must not overwrite somebody's change.
    cancel.focus()
  }

  warningNotice.show(warning)
  await compare()
  const dialog = modal(`${verb} ${printable(key)}`, save, warningNotice.node, problem.node, area, lease,
    element('label', {}, 'Message (optional)', text), element('div', { class: 'bar end' }, cancel, submit))
  dialog.addEventListener('cancel', event => cancel.disabled && event.preventDefault())
  await new Promise(resolve => dialog.addEventListener('close', resolve))
  view.close()
  return saved
}
