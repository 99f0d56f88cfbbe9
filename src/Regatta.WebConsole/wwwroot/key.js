// The pane for a key: its value, its history, and the user's edit of it.

import { diffView } from './diff.js'
import { keyHistory } from './history.js'
import { loader } from './loader.js'
import { merge } from './merge.js'
import { keyName } from './names.js'
import { otherChange } from './other-change.js'
import { button, confirmDiscard, element, notice, setText } from './page.js'
import { leasedKeyMessage, review } from './review.js'
import { mayEdit } from './rights.js'
import { forgetSave, rollout } from './rollout.js'
import { linkTo } from './routes.js'
import { draftOf } from './staging.js'
import { size } from './text.js'
import { saveButton, valueField } from './value.js'

/** @param {KeyRecord | null} record @param {boolean} canEdit */
function describe(record, canEdit) {
  if (!record) return `This key does not exist.${canEdit ? ' Enter a value to create it, or restore it from its history.' : ''}`
  const lease = record.lease ? ` · lease ${BigInt(record.lease).toString(16)}` : ''
  return `Revision ${record.modRevision} · version ${record.version} · ${size(record.value.length)}${lease}`
}

/**
 * The link to where the user can edit a key that they cannot edit here, or the reason why there is none.
 * @param {TableClient} table
 * @param {Bytes} key
 * @param {boolean} isReleased
 */
function wayToEdit(table, key, isReleased) {
  const draft = draftOf(table.name)
  if (isReleased && mayEdit(draft, key)) return element('a', { class: 'button', href: linkTo(draft, 'key', key) }, 'Edit in the draft')
  return element('span', { class: 'soft' }, 'You may only read this key.')
}

/**
 * @param {TableClient} table
 * @param {Bytes} key
 * @param {boolean} isReleased The key is in a staged table or a ring, so it is edited in the draft.
 * @param {UnsavedEdit} [editToResume] It is shown only once the user has read the key.
 * @returns {Promise<Pane>}
 */
export async function keyPane(table, key, isReleased, editToResume) {
  const canEdit = !isReleased && mayEdit(table.name, key)
  const field = await valueField(() => key, () => setDirty(true))
  const history = keyHistory(table, key, canEdit && revert)
  const sites = element('div')
  const metadata = element('p', { class: 'soft' })
  const warningNotice = notice('late')
  const conflict = element('div', { class: 'conflict' })
  const remove = button('Delete', () => change({ verb: 'Delete', base: latest, value: null }), 'bad')
  const discard = button('Discard changes', () => confirmDiscard() && edit(latest))
  const save = saveButton(field, warning => change({ verb: 'Save', base, value: field.bytes(), warning }))
  const valueTab = element('div', {}, sites, warningNotice.node, conflict, field.node,
    element('div', { class: 'bar end' }, discard, canEdit ? save : ''))
  const historyTab = element('div')
  const tabs = [button('Value', () => select(0)), button('History', () => select(1))]
  const title = element('div', { class: 'title' },
    element('div', {}, element('h2', { class: 'mono' }, keyName(key)), metadata), canEdit ? remove : wayToEdit(table, key, isReleased))

  // The record that the user's edits start from, and the newest one. They differ only while there are edits.
  /** @type {KeyRecord | null} */ let base
  /** @type {KeyRecord | null} */ let latest
  let isDirty = false

  const current = loader({ fetch: signal => table.get(key, latest, signal), show: follow, interval: 1500, keepsContent: () => isDirty },
    title, element('div', { class: 'tabs' }, ...tabs), valueTab, historyTab)

  /** @param {boolean} dirty */
  function setDirty(dirty) {
    isDirty = dirty
    if (dirty) forgetSave()
    save.disabled = discard.hidden = !dirty
  }

  /** @param {number} index */
  function select(index) {
    tabs.forEach((tab, at) => tab.setAttribute('aria-pressed', String(at === index)))
    valueTab.hidden = index !== 0
    historyTab.replaceChildren(index === 1 ? history.node : '')
  }

  /** @param {KeyRecord | null} record */
  function startFrom(record) {
    base = latest = record
    setText(metadata, describe(record, canEdit))
    remove.hidden = !record
    sites.replaceChildren(record ? rollout(table, record.modRevision) : '')
  }

  /** @param {KeyRecord | null} record */
  function edit(record) {
    startFrom(record)
    field.show(record?.value ?? '', !canEdit || !!record?.lease)
    setDirty(false)
    warningNotice.show(canEdit && record?.lease && leasedKeyMessage)
    conflict.replaceChildren()
  }

  function resumeEdit() {
    field.show(editToResume.value, !canEdit)
    setDirty(true)
    if (editToResume.baseRevision !== latest?.modRevision) warnOfConflict()
    editToResume = undefined
  }

  function warnOfConflict() {
    warningNotice.show(`This key was ${latest ? 'changed' : 'deleted'} while you were editing it.`)
    conflict.replaceChildren(otherChange(table, key, latest))
  }

  /** @param {KeyRecord} theirs */
  function mergeWith(theirs) {
    const merged = merge(base?.value ?? '', field.bytes(), theirs.value)
    if (merged !== undefined) field.show(merged)
    warningNotice.show(merged === undefined
      ? 'The two changes overlap, so the editor has only yours. Add what you want to keep of this other change:'
      : 'The editor now has your change together with this one:')
    conflict.replaceChildren(otherChange(table, key, theirs), diffView(base?.value, theirs.value))
    startFrom(theirs)
  }

  /** @param {Omit<PendingWrite, 'key'>} request */
  async function change(request) {
    const result = await review(table, { key, ...request })
    if (!result) return
    const { action, record } = result
    if (action === 'merge') mergeWith(record)
    else edit(record)
    // A read that began before the write would bring the old value back.
    current.reload()
    select(record ? 0 : 1)
    tabs[record ? 0 : 1].focus()
  }

  /** @param {KeyChange} change */
  function revert({ revision, record }) {
    const warning = isDirty && 'Your unsaved edits will be discarded.'
    change({ verb: 'Revert', base: latest, value: record.value, revision, warning })
  }

  /** @param {KeyRecord | null} record */
  function follow(record) {
    if (record === latest) return
    latest = record
    // The user's own save arrives like this if its reply was lost.
    const hasOwnEdit = isDirty && record?.value !== field.bytes()
    if (hasOwnEdit) warnOfConflict()
    else edit(record)
    if (editToResume) resumeEdit()
    history.reload()
  }

  select(0)
  return {
    content: [current.node],
    isDirty: () => isDirty || !!editToResume,
    unsavedEdit: () => isDirty ? { value: field.bytes(), baseRevision: base?.modRevision } : editToResume,
  }
}
