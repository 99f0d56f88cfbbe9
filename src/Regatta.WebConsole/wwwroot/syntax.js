// Checks JSON and YAML. The verdicts are those of `regatta apply` (JsonYamlSyntaxCheck.cs), and a test compares them.

import * as cm from './vendor/codemirror.js'
/** @import { Diagnostic } from '@codemirror/lint' */

const templateTag = /^[ \t-]*([^\s:#]+:[ \t]+)?(\{\{|\{%|<%|"[^"\n]*\{\{[^}"\\\n]*")/m
const nonPrintable = /[^\t\n\r -~\x85\xA0-\uFFFD]/
const blockScalar = /^( *)[\w.-]+: [|>][-+]?\r?\n(\1 [^\n]*\n?|\r?\n)*/gm

/** @param {string} text @param {number} from @param {number} to @param {string} message @returns {Diagnostic} */
const problem = (text, from, to, message) =>
  ({ from: Math.min(from, text.length), to: Math.min(to, text.length), message, severity: 'error' })

/**
 * JSON as RFC 8259 defines it.
 * @param {string} text
 * @param {boolean} hasBom The editor keeps a byte order mark out of its text.
 */
export function jsonProblems(text, hasBom = false) {
  const problems = jsoncProblems(text)
  if (problems.length > 0) return problems
  /** @param {string} what @param {number} at @param {number} length */
  const report = (what, at, length) =>
    problems.push(problem(text, at, at + length, `${what}. If all readers accept that, end the key in .jsonc or choose the syntax JSONC.`))
  if (hasBom) report('byte order mark', 0, 0)
  let separator = 0
  cm.visitJson(text, {
    onSeparator: (_, at) => { separator = at },
    onComment: (at, length) => report('comment', at, length),
    // The parser reports two errors for a trailing comma in an object.
    onError: () => problems.at(-1)?.from === separator || report('trailing comma', separator, 1),
  })
  return problems
}

/**
 * JSON with comments and trailing commas.
 * @param {string} text
 */
export function jsoncProblems(text) {
  /** @type {Diagnostic[]} */ const problems = []
  /** @param {string} message @param {number} at @param {number} length */
  const report = (message, at, length) => problems.push(problem(text, at, at + length, message))
  cm.visitJson(text, {
    onError: (code, at, length) => report(cm.printParseErrorCode(code).replace(/\B[A-Z]/g, ' $&').toLowerCase(), at, length),
  }, { allowTrailingComma: true })
  return problems
}

/**
 * Changes only white space. JSON.stringify would round large numbers, and drop comments and repeated names.
 * @param {string} json
 */
export function indented(json) {
  // The library's applyEdits copies the whole text for each edit.
  let result = '', end = 0
  for (const { offset, length, content } of cm.formatJson(json, undefined, { insertSpaces: true, tabSize: 2 })) {
    result += json.slice(end, offset) + content
    end = offset + length
  }
  return (result + json.slice(end)).trimEnd() + (json.match(/\r?\n$/)?.[0] ?? '')
}

/** @param {string} text */
export function yamlProblems(text) {
  const at = text.search(nonPrintable)
  if (at >= 0) return [problem(text, at, at + 1, 'control character')]
  for (;;) {
    const documents = cm.parseAllDocuments(text, { prettyErrors: false, uniqueKeys: false })
    const errors = documents.flatMap(parsed => parsed.errors).map(({ pos: [from, to], message }) => problem(text, from, to, message))
    const joined = errors.length > 0 && withJoinedQuote(text, documents)
    if (!joined) return [...errors, ...repeatedKeys(text, documents)].sort((a, b) => a.from - b.from)
    text = joined
  }
}

/**
 * The parser's own check compares each key with all earlier keys of its map, which takes quadratic time.
 * @param {string} text
 * @param {import('yaml').Document[]} documents
 */
function repeatedKeys(text, documents) {
  /** @type {Diagnostic[]} */ const problems = []
  /** @param {unknown} _ @param {import('yaml').YAMLMap} map */
  const Map = (_, { items }) => {
    const seen = new Set()
    for (const item of items) {
      const key = /** @type {import('yaml').Scalar} */ (item.key)
      // Only a scalar has a value.
      if (key?.value === undefined) continue
      if (seen.has(key.value)) problems.push(problem(text, key.range[0], key.range[1], 'Map keys must be unique'))
      seen.add(key.value)
    }
  }
  for (const parsed of documents) cm.visitYaml(parsed, { Map })
  return problems
}

/**
 * Whether Helm, Jinja or ERB still have to turn the text into YAML.
 * @param {string} text
 */
export const isTemplate = text =>
  !nonPrintable.test(text) && templateTag.test(text.replace(blockScalar, '')) && yamlProblems(text).length > 0

/**
 * Kubernetes accepts any indentation inside quotes. This joins the lines of the first value that the parser has cut short.
 * @param {string} text
 * @param {import('yaml').Document[]} documents
 * @returns {string | undefined}
 */
function withJoinedQuote(text, documents) {
  let joined
  /** @param {unknown} _ @param {import('yaml').Scalar} scalar */
  const Scalar = (_, { range: [from, to] }) => {
    const quoted = text.slice(from).match(/^("([^"\\]|\\.)*"|'([^']|'')*')/s)?.[0] ?? ''
    if (from + quoted.length > to && quoted.includes('\n') && !quoted.includes('\n---'))
      joined ??= text.slice(0, from) + quoted.replace(/[\r\n]/g, ' ') + text.slice(from + quoted.length)
  }
  for (const parsed of documents) cm.visitYaml(parsed, { Scalar })
  return joined
}
