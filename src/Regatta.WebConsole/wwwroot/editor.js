// The editor and the diff view. This module pulls in CodeMirror, so others import it only when they need it.

import { element } from './page.js'
import { scope } from './scope.js'
import { checkSyntax } from './syntax-check.js'
import * as cm from './vendor/codemirror.js'
/** @import { Diagnostic } from '@codemirror/lint' */
/** @import { Extension, Text } from '@codemirror/state' */

/** @type {Record<string, { support: () => Extension, check?: 'jsonProblems' | 'jsoncProblems' | 'yamlProblems' }>} */
const languages = {
  JSON: { support: cm.json, check: 'jsonProblems' },
  JSONC: { support: cm.json, check: 'jsoncProblems' },
  YAML: { support: cm.yaml, check: 'yamlProblems' },
  Text: { support: () => [] },
}

/** @param {Color} color @param {number} percent */
const tint = (color, percent) => `color-mix(in srgb, var(--${color}) ${percent}%, transparent)`

const common = [
  cm.lineNumbers(),
  cm.highlightSpecialChars(),
  cm.EditorView.lineWrapping,
  cm.syntaxHighlighting(cm.HighlightStyle.define([
    { tag: cm.tags.propertyName, color: 'var(--link)' },
    { tag: cm.tags.string, color: 'var(--good)' },
    { tag: [cm.tags.number, cm.tags.bool, cm.tags.null], color: 'var(--late)' },
    { tag: cm.tags.comment, color: 'var(--soft)', fontStyle: 'italic' },
  ])),
  cm.EditorView.theme({
    '&': { height: 'var(--editor-height, auto)', maxHeight: '50vh', fontSize: '.8125rem' },
    '&.cm-focused': { outline: 'none' },
    '.cm-scroller': { fontFamily: 'var(--mono)', lineHeight: 1.65 },
    '.cm-content': { padding: '.5rem 0', caretColor: 'var(--text)' },
    '.cm-gutters': { background: 'var(--page)', color: 'var(--soft)', border: 'none' },
    '.cm-lineNumbers .cm-gutterElement': { padding: '0 .625rem' },
    '.cm-specialChar': { color: 'var(--bad)' },
    '.cm-panels, .cm-tooltip, .cm-textfield, .cm-button, .cm-collapsedLines': { background: 'var(--page)', color: 'var(--text)' },
    // The default is a data: image, which the content security policy forbids.
    '.cm-lintRange-error': { backgroundImage: 'none', textDecoration: 'underline wavy var(--bad)' },
    '&.cm-merge-b .cm-changedLine': { background: tint('good', 10) },
    '&.cm-merge-b .cm-changedText': { background: tint('good', 25) },
    '.cm-deletedChunk': { background: tint('bad', 10) },
    '&.cm-merge-b .cm-deletedChunk .cm-deletedText': { background: tint('bad', 25), textDecoration: 'line-through' },
  }),
]

const nothingDeleted = cm.EditorView.theme({ '.cm-deletedChunk': { display: 'none' } })

// Without this, CodeMirror would turn each CR into a line break.
const preserveCr = cm.EditorState.lineSeparator.of('\n')

/**
 * In a shadow root CodeMirror uses constructed style sheets, so the content security policy need not allow inline styles.
 * @param {string} label
 * @param {string} doc
 * @param {Extension} extensions
 */
function mount(label, doc, extensions) {
  const node = element('div', { class: 'code' })
  const root = node.attachShadow({ mode: 'open' })
  const attributes = cm.EditorView.contentAttributes.of({ 'aria-label': label, tabindex: '0' })
  const view = new cm.EditorView({ root, parent: root, doc, extensions: [common, attributes, extensions] })
  return { node, view }
}

/**
 * `onCheck` gets the first syntax error, or undefined, shortly after each change.
 * @param {string} text
 * @param {string} language
 * @param {{ readOnly: boolean, hasBom: boolean, onChange: () => void, onCheck: (problem?: string) => void }} options
 */
export function editor(text, language, { readOnly, hasBom, onChange, onCheck }) {
  const syntax = new cm.Compartment()
  /** @type {{ doc: Text, language: string, problems: Promise<Diagnostic[] | undefined> }} */ let lastCheck
  let isClosed = false

  const isChecked = () => lastCheck?.doc === view.state.doc && lastCheck.language === language

  /** The problems of the latest text. Only one check runs at a time, so typing in a large value builds up no queue. */
  async function check() {
    while (true) {
      const awaited = lastCheck
      const problems = await awaited?.problems
      if (awaited !== lastCheck) continue
      if (isChecked()) return problems
      const { doc } = view.state
      const name = languages[language].check
      lastCheck = { doc, language, problems: name ? checkSyntax(name, doc.toString(), hasBom) : Promise.resolve([]) }
    }
  }

  /** @param {Diagnostic[] | undefined} problems @returns {string | undefined} */
  function describe(problems) {
    if (!problems) return `The ${language} could not be checked.`
    const [first] = problems
    return first && `Invalid ${language} in line ${view.state.doc.lineAt(first.from).number}: ${first.message}`
  }

  async function lint() {
    const problems = await check()
    if (!isClosed) onCheck(describe(problems))
    return problems ?? []
  }

  const checked = () => [languages[language].support(), cm.linter(() => lint(), { delay: 250 })]
  const { node, view } = mount('Value', text, [
    text.includes('\r') ? preserveCr : [],
    syntax.of(checked()),
    cm.EditorState.readOnly.of(readOnly),
    cm.history(),
    cm.bracketMatching(),
    cm.indentOnInput(),
    cm.keymap.of([...cm.defaultKeymap, ...cm.historyKeymap, ...cm.searchKeymap]),
    cm.EditorView.updateListener.of(update => update.docChanged && onChange()),
  ])
  return {
    node,
    close() {
      isClosed = true
      view.destroy()
    },
    text: () => view.state.doc.toString(),
    problem: () => check().then(describe),
    /** @param {string} insert */
    replace: insert => view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert } }),
    /** @param {string} name */
    setLanguage(name) {
      language = name
      view.dispatch({ effects: syntax.reconfigure(checked()) })
    },
  }
}

/** @param {string} before @param {string} after */
export function diff(before, after) {
  const holder = scope(signal => {
    const { node, view } = mount('Difference', after, [
      preserveCr,
      cm.EditorState.readOnly.of(true),
      before ? [] : nothingDeleted,
      cm.unifiedMergeView({ original: cm.Text.of(before.split('\n')), mergeControls: false, collapseUnchanged: {} }),
    ])
    holder.replaceChildren(node)
    signal.addEventListener('abort', () => view.destroy())
  })
  return holder
}
