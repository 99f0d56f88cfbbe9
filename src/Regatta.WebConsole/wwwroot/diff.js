// Shows how two values differ.

import { decode, editable } from './bytes.js'
import { loader } from './loader.js'
import { element } from './page.js'
import { size } from './text.js'

/** @param {Bytes} [value] */
const describe = value => typeof value === 'string' ? size(value.length) : 'no key'

/**
 * A missing value means that the key does not exist.
 * @param {Bytes} [before]
 * @param {Bytes} [after]
 */
export function diffView(before, after) {
  const [old, next] = [before, after].map(value => editable(value ?? ''))
  if (!old || !next) return element('p', { class: 'code empty' }, `Binary data: ${describe(before)} → ${describe(after)}`)
  // A change of the line endings or the byte order mark must be visible.
  const [from, to] = before && after && old.format !== next.format ? [decode(before), decode(after)] : [old.text, next.text]
  const area = element('div')
  const fetch = () => import('./editor.js')
  return loader({ fetch, show: ({ diff }) => area.replaceChildren(diff(from, to)), isTimeless: true }, area).node
}
