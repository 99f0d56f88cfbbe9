// The field in which a user changes a value: the editor for text, a hex dump for binary data, and upload and download for both.

import { editable, fromArray, hex, printable, toArray } from './bytes.js'
import { tooLarge } from './errors.js'
import { button, element, setText } from './page.js'
import { maxValueBytes } from './rights.js'
import { scope } from './scope.js'
import { checkSyntax } from './syntax-check.js'

const dumpBytes = 1024

/** No node accepts more. It counts only if the node has not named its own limit. */
const highestValueLimit = 64 << 20

/** @param {string} subject @param {number} bytes */
function sizeProblem(subject, bytes) {
  const limit = maxValueBytes() ?? highestValueLimit
  return bytes > limit ? tooLarge(subject, bytes, 'value', limit) : ''
}

/** @param {Bytes} key @param {string} text */
function languageOf(key, text) {
  if (/\.ya?ml$/i.test(key)) return 'YAML'
  if (/\.jsonc$/i.test(key)) return 'JSONC'
  return /\.json$/i.test(key) || /^\s*(\{\s*["}]|\[\s*["{[\]\d])/.test(text) ? 'JSON' : 'Text'
}

/** @param {Bytes} bytes */
function hexDump(bytes) {
  const rows = bytes.slice(0, dumpBytes).match(/.{1,16}/gs).map((row, index) =>
    `${(index * 16).toString(16).padStart(4, '0')}  ${[...row].map(hex).join(' ').padEnd(47)}  ${row.replace(/[^ -~]/g, '.')}`)
  return element('pre', { class: 'code', tabindex: 0 }, rows.join('\n'), bytes.length > dumpBytes ? '\n…' : '')
}

/**
 * @param {() => Bytes} keyOf Returns the key's name, which may change while a key is being created.
 * @param {() => void} onChange
 */
export async function valueField(keyOf, onChange) {
  const { editor } = await import('./editor.js')
  const { indented } = await import('./syntax.js')
  const syntax = element('select', { 'aria-label': 'Syntax', onchange: () => setLanguage(syntax.value) },
    ...['Text', 'JSON', 'JSONC', 'YAML'].map(name => element('option', {}, name)))
  const syntaxLabel = element('label', { class: 'inline' }, element('span', { class: 'wide' }, 'Syntax'), syntax)
  const format = button('Format', async () => await text.problem() || text.replace(indented(text.text())), 'quiet')
  const file = element('input', { type: 'file', hidden: true, onchange: upload })
  const choose = button('Upload', () => file.click(), 'quiet')
  const area = element('div', { class: 'value' })
  const oversize = element('p', { class: 'notice bad', role: 'alert' })
  const verdict = element('span', { role: 'status' })
  const encoding = element('span', { class: 'soft' })
  /** @type {Bytes} */ let original
  /** @type {ReturnType<typeof editable>} */ let source
  /** @type {ReturnType<typeof editor>} */ let text

  const bytes = () => text ? source.toBytes(text.text()) : original

  /** @param {Bytes} value */
  function show(value, readOnly = false) {
    text?.close()
    original = value
    source = editable(value)
    text = source && editor(source.text, 'Text', { readOnly, hasBom: source.hasBom, onChange, onCheck })
    format.disabled = choose.hidden = readOnly
    setText(oversize, '')
    area.replaceChildren(text?.node ?? hexDump(value))
    setText(encoding, source?.format ?? 'Binary data. Upload a file to replace it.')
    syntaxLabel.hidden = !text
    guessLanguage()
  }

  async function guessLanguage() {
    const guessedFor = text
    setLanguage(text ? languageOf(keyOf(), text.text()) : 'Text')
    if (syntax.value !== 'YAML') return
    const isTemplate = await checkSyntax('isTemplate', text.text())
    if (isTemplate && text === guessedFor && syntax.value === 'YAML') setLanguage('Text')
  }

  /** @param {string} name */
  function setLanguage(name) {
    syntax.value = name
    format.hidden = !name.startsWith('JSON')
    text?.setLanguage(name)
    verdict.className = 'soft'
    setText(verdict, name === 'Text' ? '' : 'Checking…')
  }

  /** @param {string} [problem] */
  function onCheck(problem) {
    verdict.className = problem ? 'bad' : 'good'
    setText(verdict, problem ?? (syntax.value === 'Text' ? '' : `Valid ${syntax.value}`))
  }

  /** Says so if the value is too large. */
  function fits() {
    setText(oversize, sizeProblem('The value', bytes().length))
    return !oversize.textContent
  }

  async function upload() {
    const [chosen] = file.files
    file.value = ''
    setText(oversize, sizeProblem(chosen.name, chosen.size))
    if (oversize.textContent) return
    show(fromArray(new Uint8Array(await chosen.arrayBuffer())))
    onChange()
  }

  function download() {
    const href = URL.createObjectURL(new Blob([toArray(bytes())], { type: 'application/octet-stream' }))
    element('a', { href, download: printable(keyOf()).split('/').at(-1) || 'value' }).click()
    URL.revokeObjectURL(href)
  }

  const node = scope(signal => signal.addEventListener('abort', () => text?.close()),
    element('div', { class: 'bar tools' }, syntaxLabel, format, element('span', { class: 'grow' }),
      choose, button('Download', download, 'quiet'), file),
    oversize, area,
    element('div', { class: 'bar small apart' }, verdict, encoding))
  return { node, show, bytes, fits, guessLanguage, problem: async () => text?.problem() }
}

/**
 * The button that Ctrl+S presses. It stops at a value that is too large.
 * @param {Awaited<ReturnType<typeof valueField>>} field
 * @param {(syntaxProblem?: string) => void} review
 */
export function saveButton(field, review) {
  let isChecking = false
  async function onclick() {
    if (isChecking || !field.fits()) return
    isChecking = true
    const problem = await field.problem()
    isChecking = false
    if (field.node.isConnected) review(problem)
  }
  return element('button', { id: 'save', class: 'primary', title: 'Ctrl+S', onclick }, 'Review and save')
}
