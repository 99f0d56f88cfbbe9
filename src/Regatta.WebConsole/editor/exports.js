// The parts of CodeMirror, jsonc-parser and yaml that the console uses. After a change, run ./build.

export { defaultKeymap, history, historyKeymap } from '@codemirror/commands'
export { json } from '@codemirror/lang-json'
export { yaml } from '@codemirror/lang-yaml'
export { bracketMatching, HighlightStyle, indentOnInput, syntaxHighlighting } from '@codemirror/language'
export { linter } from '@codemirror/lint'
export { unifiedMergeView } from '@codemirror/merge'
export { searchKeymap } from '@codemirror/search'
export { Compartment, EditorState, Text } from '@codemirror/state'
export { EditorView, highlightSpecialChars, keymap, lineNumbers } from '@codemirror/view'
export { tags } from '@lezer/highlight'
export { format as formatJson, printParseErrorCode, visit as visitJson } from 'jsonc-parser'
export { parseAllDocuments, visit as visitYaml } from 'yaml'
