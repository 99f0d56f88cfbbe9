// The field in which a user changes a value: the editor for text, a hex dump for binary data, and upload and download for both.

import { editable, fromArray, hex, printable, toArray } from './bytes.js'
import { button, element, setText } from './page.js'

const dumpBytes = 1024

// Far above the node's default limit, which gives the exact error. This one keeps a wrong file from freezing the tab.
const maxUploadBytes = 32 << 20

/** @param {Bytes} key @param {string} text @param {(text: string) => boolean} isTemplate */
function languageOf(key, text, isTemplate) {
  if (/\.ya?ml$/i.test(key)) return isTemplate(text) ? 'Text' : 'YAML'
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
  const { indented, isTemplate } = await import('./syntax.js')
  const syntax = element('select', { 'aria-label': 'Syntax', onchange: () => setLanguage(syntax.value) },
    ...['Text', 'JSON', 'JSONC', 'YAML'].map(name => element('option', {}, name)))
  const syntaxLabel = element('label', { class: 'inline' }, element('span', { class: 'wide' }, 'Syntax'), syntax)
  const format = button('Format', () => text.problem() || text.replace(indented(text.text())), 'quiet')
  const file = element('input', { type: 'file', hidden: true, onchange: upload })
  const choose = button('Upload', () => file.click(), 'quiet')
  const area = element('div', { class: 'value' })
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
    format.disabled = choose.disabled = readOnly
    area.replaceChildren(text?.node ?? hexDump(value))
    setText(encoding, source?.format ?? 'Binary data. Upload a file to replace it.')
    syntaxLabel.hidden = !text
    guessLanguage()
  }

  const guessLanguage = () => setLanguage(text ? languageOf(keyOf(), text.text(), isTemplate) : 'Text')

  /** @param {string} name */
  function setLanguage(name) {
    syntax.value = name
    format.hidden = !name.startsWith('JSON')
    text?.setLanguage(name)
    onCheck(text?.problem())
  }

  /** @param {string} [problem] */
  function onCheck(problem) {
    verdict.className = problem ? 'bad' : 'good'
    setText(verdict, problem ?? (syntax.value === 'Text' ? '' : `Valid ${syntax.value}`))
  }

  async function upload() {
    const [chosen] = file.files
    file.value = ''
    if (chosen.size > maxUploadBytes) return onCheck(`${chosen.name} is too large for a value.`)
    show(fromArray(new Uint8Array(await chosen.arrayBuffer())))
    onChange()
  }

  function download() {
    const href = URL.createObjectURL(new Blob([toArray(bytes())], { type: 'application/octet-stream' }))
    element('a', { href, download: printable(keyOf()).split('/').at(-1) || 'value' }).click()
    URL.revokeObjectURL(href)
  }

  const node = element('div', {},
    element('div', { class: 'bar tools' }, syntaxLabel, format, element('span', { class: 'grow' }),
      choose, button('Download', download, 'quiet'), file),
    area,
    element('div', { class: 'bar small apart' }, verdict, encoding))
  return { node, show, bytes, guessLanguage, problem: () => text?.problem(), close: () => text?.close() }
}
