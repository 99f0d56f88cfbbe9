// The pane for a folder: which sites have a revision of the table, and changes as they happen.

import { printable } from './bytes.js'
import { checkbox, element, notice, setText } from './page.js'
import { rollout } from './rollout.js'
import { linkTo } from './routes.js'

const maxChanges = 200

/** @param {TableClient} table @param {Bytes} folder @returns {Pane} */
export function folderPane(table, folder) {
  const sites = rollout(table)
  const revision = element('input', { inputmode: 'numeric', pattern: '\\d{1,18}', placeholder: 'latest', oninput: () => refresh() })
  const { node: liveLabel, input: live } =
    checkbox(`Watch this ${folder ? 'folder' : 'table'}`, { onchange: () => live.checked ? follow() : watching.abort() })
  const state = element('span', { class: 'badge good', role: 'status' })
  const problem = notice('bad')
  const changes = element('ol', { class: 'changes mono', 'aria-label': 'Changes' })
  /** @type {AbortController} */ let watching

  /** @param {AbortSignal} [signal] */
  const refresh = signal => revision.validity.valid && sites.refresh(Number(revision.value) ? revision.value : 0, signal)

  /** @param {KeyRecord & { isDeleted: boolean }} event */
  const row = ({ key, value, modRevision, isDeleted }) => element('li', {}, element('span', { class: 'soft' }, modRevision), ' ',
    element('a', { href: linkTo(table.name, 'key', key) }, printable(key)),
      isDeleted ? ' was deleted' : ` = ${printable(value).slice(0, 200)}`)

  // Only on request: a watch takes one of the six connections that all tabs of a browser share.
  async function follow() {
    const { signal } = watching = new AbortController()
    changes.replaceChildren()
    problem.show()
    try {
      for await (const events of table.watch(folder, signal)) {
        setText(state, 'Watching')
        changes.prepend(...events.slice(-maxChanges).reverse().map(row))
        while (changes.children.length > maxChanges) changes.lastChild.remove()
      }
    } catch (error) {
      if (!signal.aborted) problem.show(error.message)
    }
    live.checked = false
    setText(state, '')
  }

  return {
    content: [
      element('h2', {}, 'Which sites have this revision?'), element('label', { class: 'inline' }, 'Revision', revision), sites.node,
      element('h2', {}, 'Live changes'),
      element('div', { class: 'bar' }, liveLabel, state),
      problem.node, changes],
    refresh,
    close: () => watching?.abort(),
  }
}
