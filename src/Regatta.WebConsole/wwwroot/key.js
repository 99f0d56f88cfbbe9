// The panes for one key: an existing key with its value and history, and a new key.

import { decode, encode, printable } from './bytes.js'
import { keyHistory } from './history.js'
import { button, element, notice, setText } from './page.js'
import { leasedKeyMessage, review } from './review.js'
import { rollout } from './rollout.js'
import { linkTo } from './routes.js'
import { draftOf } from './staging.js'
import { size } from './text.js'
import { valueField } from './value.js'

/** @param {() => void} onclick */
const saveButton = onclick => element('button', { id: 'save', class: 'primary', title: 'Ctrl+S', onclick }, 'Review and save')

/** @param {KeyRecord | null} record */
const describe = record => record
  ? `Revision ${record.modRevision} · version ${record.version} · ${size(record.value.length)}`
    + (record.lease ? ` · lease ${BigInt(record.lease).toString(16)}` : '')
  : 'This key does not exist. Enter a value to create it, or restore it from its history.'

/**
 * @param {TableClient} table
 * @param {Bytes} key
 * @param {boolean} isReleased The key is in a staged table or a ring, so it is edited in the draft.
 * @param {UnsavedEdit} [editToResume] It is shown only once the user has read the key.
 * @returns {Promise<Pane>}
 */
export async function keyPane(table, key, isReleased, editToResume) {
  const field = await valueField(() => key, () => setDirty(true))
  const history = keyHistory(table, key, !isReleased && revert)
  const sites = rollout(table)
  const metadata = element('p', { class: 'soft' })
  const warningNotice = notice('late')
  const remove = button('Delete', () => change({ verb: 'Delete', base: latest, value: null }), 'bad')
  const action = isReleased ? element('a', { class: 'button', href: linkTo(draftOf(table.name), 'key', key) }, 'Edit in the draft') : remove
  const discard = button('Discard changes', () => edit(latest))
  const save = saveButton(() => change({ verb: 'Save', base, value: field.bytes(), warning: field.problem() }))
  const value = element('div', {}, sites.node, warningNotice.node, field.node,
    element('div', { class: 'bar end', hidden: isReleased }, discard, save))
  const tabs = [button('Value', () => select(0)), button('History', () => select(1))]
  const body = element('div', { hidden: true }, element('div', { class: 'tabs' }, ...tabs), value, history.node)

  // The record that the user's edits start from, and the newest one. They differ only while there are edits.
  /** @type {KeyRecord | null} */ let base
  /** @type {KeyRecord | null} */ let latest
  let isDirty = false

  /** @param {boolean} dirty */
  function setDirty(dirty) {
    isDirty = dirty
    save.disabled = discard.hidden = !dirty
  }

  /** @param {number} index */
  function select(index) {
    tabs.forEach((tab, at) => tab.setAttribute('aria-pressed', String(at === index)))
    value.hidden = index !== 0
    history.node.hidden = index !== 1
    if (index === 1) history.load()
  }

  /** @param {KeyRecord | null} record */
  function edit(record) {
    base = latest = record
    field.show(record?.value ?? '', isReleased || !!record?.lease)
    setDirty(false)
    warningNotice.show(record?.lease && leasedKeyMessage)
    setText(metadata, isReleased && !record ? 'This key does not exist.' : describe(record))
    remove.hidden = sites.node.hidden = !record
    body.hidden = false
  }

  function resumeEdit() {
    field.show(editToResume.value)
    setDirty(true)
    if (editToResume.baseRevision !== latest?.modRevision) warnOfConflict()
    editToResume = undefined
  }

  const warnOfConflict = () => warningNotice.show(`This key was ${latest ? 'changed' : 'deleted'} while you were editing it.`)

  /** @param {Omit<PendingWrite, 'key'>} request */
  async function change(request) {
    const record = await review(table, { key, ...request })
    if (record === undefined) return
    edit(record)
    select(record ? 0 : 1)
    tabs[record ? 0 : 1].focus()
    if (record) sites.refresh(record.modRevision)
  }

  /** @param {KeyChange} change */
  function revert({ revision, record }) {
    const warning = isDirty && 'Your unsaved edits will be discarded.'
    change({ verb: 'Revert', base: latest, value: record.value, revision, warning })
  }

  /** @param {AbortSignal} signal */
  async function refresh(signal) {
    const known = latest
    const record = await table.get(key, known, signal)
    // If a save has finished during the read, its record is the newer one.
    if (record !== known && latest === known) {
      latest = record
      if (isDirty) warnOfConflict()
      else edit(record)
    }
    if (editToResume) resumeEdit()
    if (value.hidden) await history.refresh(signal)
    else if (base) await sites.refresh(base.modRevision, signal)
  }

  remove.hidden = true
  select(0)
  return {
    content: [
      element('div', { class: 'title' }, element('div', {}, element('h2', { class: 'mono' }, printable(key)), metadata), action), body],
    refresh,
    isDirty: () => isDirty || !!editToResume,
    unsavedEdit: () => isDirty ? { value: field.bytes(), baseRevision: base?.modRevision } : editToResume,
    close: () => [field, history].forEach(part => part.close()),
  }
}

/** @param {TableClient} table @param {Bytes} folder @param {UnsavedEdit} [editToResume] @returns {Promise<Pane>} */
export async function newKeyPane(table, folder, editToResume) {
  const name = element('input',
    { class: 'mono', required: true, autofocus: true, spellcheck: 'false', value: editToResume?.name ?? decode(folder) ?? '' })
  let isDirty = !!editToResume
  const field = await valueField(() => encode(name.value), () => isDirty = true)
  name.addEventListener('change', field.guessLanguage)
  name.selectionStart = name.value.length
  field.show(editToResume?.value ?? '')

  async function create() {
    const key = encode(name.value)
    if (!name.reportValidity()) return
    if (!await review(table, { verb: 'Create', key, base: null, value: field.bytes(), warning: field.problem() })) return
    isDirty = false
    location.replace(linkTo(table.name, 'key', key))
  }

  return {
    content: [element('h2', {}, 'New key'), element('label', {}, 'Name (use / for folders)', name), field.node,
      element('div', { class: 'bar end' }, saveButton(create))],
    isDirty: () => isDirty,
    unsavedEdit: () => isDirty ? { name: name.value, value: field.bytes() } : undefined,
    close: field.close,
  }
}
