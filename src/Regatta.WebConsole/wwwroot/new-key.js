// The pane for a new key.

import { decode, encode } from './bytes.js'
import { nameWarning } from './names.js'
import { element, setText } from './page.js'
import { review } from './review.js'
import { mayEdit, mayEditIn } from './rights.js'
import { linkTo } from './routes.js'
import { saveButton, valueField } from './value.js'

/** @param {TableClient} table @param {Bytes} folder @param {UnsavedEdit} [editToResume] @returns {Promise<Pane>} */
export async function newKeyPane(table, folder, editToResume) {
  const name = element('input',
    { class: 'mono', required: true, autofocus: true, spellcheck: 'false', value: editToResume?.name ?? decode(folder) ?? '' })
  const remark = element('p', { class: 'notice late', role: 'status' })
  const key = () => encode(name.value)
  let isDirty = !!editToResume
  const field = await valueField(key, () => isDirty = true)
  const save = saveButton(field, create)

  function checkName() {
    save.disabled = !mayEdit(table.name, key())
    setText(remark, mayEditIn(table.name, key()) ? nameWarning(key()) || '' : 'You may not create a key with this name.')
  }

  /** @param {string} [syntaxProblem] */
  async function create(syntaxProblem) {
    if (!name.reportValidity()) return
    const warning = [nameWarning(key()), syntaxProblem].filter(Boolean).join(' – ')
    const result = await review(table, { verb: 'Create', key: key(), base: null, value: field.bytes(), warning })
    if (!result) return
    isDirty = false
    location.replace(linkTo(table.name, 'key', key()))
  }

  name.addEventListener('input', checkName)
  name.addEventListener('change', field.guessLanguage)
  name.selectionStart = name.value.length
  field.show(editToResume?.value ?? '')
  checkName()
  return {
    content: [element('h2', {}, 'New key'), element('label', {}, 'Name (use / for folders)', name), remark, field.node,
      element('div', { class: 'bar end' }, save)],
    isDirty: () => isDirty,
    unsavedEdit: () => isDirty ? { name: name.value, value: field.bytes() } : undefined,
  }
}
