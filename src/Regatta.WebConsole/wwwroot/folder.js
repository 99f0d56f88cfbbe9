// The pane for a folder: which sites have a revision of the table, and changes as they happen.

import { printable } from './bytes.js'
import { loader } from './loader.js'
import { keyName } from './names.js'
import { checkbox, element } from './page.js'
import { rollout } from './rollout.js'
import { linkTo } from './routes.js'

/** @typedef {KeyRecord & { isDeleted: boolean }} WatchEvent */

const maxChanges = 200

/** @param {TableClient} table @param {Bytes} folder */
function liveChanges(table, folder) {
  const changes = element('ol', { class: 'changes mono', 'aria-label': 'Changes' })

  /** @param {WatchEvent} event */
  const row = ({ key, value, modRevision, isDeleted }) => element('li', {}, element('span', { class: 'soft' }, modRevision), ' ',
    element('a', { href: linkTo(table.name, 'key', key) }, keyName(key)),
    isDeleted ? ' was deleted' : ` = ${printable(value).slice(0, 200)}`)

  /** @param {WatchEvent[]} events */
  function show(events) {
    changes.prepend(...events.slice(-maxChanges).reverse().map(row))
    while (changes.children.length > maxChanges) changes.lastChild.remove()
  }

  // A new watch does not fill the gap since the last one, so the list starts again.
  return loader({ fetch: signal => table.watch(folder, signal), show, isTimeless: true, onError: () => changes.replaceChildren() },
    element('p', { class: 'below' }, element('span', { class: 'badge good', role: 'status' }, 'Watching')), changes).node
}

/** @param {TableClient} table @param {Bytes} folder @returns {Pane} */
export function folderPane(table, folder) {
  const sites = element('div', {}, rollout(table, 0))
  const revision = element('input', { inputmode: 'numeric', pattern: '\\d{1,18}', placeholder: 'latest', oninput: askAboutRevision })
  const changes = element('div')
  // Only on request: a watch takes one of the six connections that all tabs of a browser share.
  const live = checkbox(`Watch this ${folder ? 'folder' : 'table'}`,
    { onchange: () => changes.replaceChildren(live.input.checked ? liveChanges(table, folder) : '') })

  function askAboutRevision() {
    sites.replaceChildren(revision.validity.valid ? rollout(table, Number(revision.value) ? revision.value : 0) : '')
  }

  return {
    content: [
      element('h2', {}, 'Which sites have this revision?'), element('label', { class: 'inline' }, 'Revision', revision), sites,
      element('h2', {}, 'Live changes'), live.node, changes],
  }
}
