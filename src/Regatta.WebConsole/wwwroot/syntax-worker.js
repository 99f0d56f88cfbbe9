// Runs the functions of syntax.js in a worker: parsing a large value takes seconds, and would freeze the page.

import { isTemplate, jsonProblems, jsoncProblems, yamlProblems } from './syntax.js'

export const checks = { isTemplate, jsonProblems, jsoncProblems, yamlProblems }

/** @param {MessageEvent<{ name: keyof typeof checks, text: string, hasBom: boolean }>} event */
function answer({ data: { name, text, hasBom }, ports: [port] }) {
  try {
    port.postMessage(checks[name](text, hasBom))
  } catch {
    // For example, the value is nested too deeply for the parser.
    port.postMessage(undefined)
  }
}

addEventListener('message', answer)
