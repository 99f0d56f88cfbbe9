// The list of a folder's keys and subfolders, or of the keys below it that match a search.

import { loader } from './loader.js'
import { keyName } from './names.js'
import { button, element, icon, list, searchBox, setText } from './page.js'
import { linkTo } from './routes.js'
import { newScan, scanPage, typedPath } from './scan.js'
import { count } from './text.js'
/** @import { Entry, Scan } from './scan.js' */

/** @typedef {Scan & { revision?: Int64 | 0 }} Listed */

const deniedMessage = 'You may not list this folder. To open one that you may read, type its path, such as team-a/, and press Enter.'

/** @param {Scan} scan @param {boolean} isSearch */
function summarize({ entries, cursor, keysSeen, isRunning, isRestDenied }, isSearch) {
  if (!isSearch) return count(entries.length, 'item') + (cursor ? ' so far' : '')
  const matches = count(entries.length, 'match', 'matches')
  if (isRestDenied) return `${matches}. You may not search the rest of this folder.`
  if (!cursor) return matches
  const progress = `${matches} so far, in ${count(keysSeen, 'key')}.`
  if (isRunning) return `${progress} Searching…`
  return entries.length ? progress : `${progress} Press Enter to search on.`
}

/** @param {TableClient} table */
export function listing(table) {
  const search = searchBox('Search keys', restart, openTyped)
  const items = element('ul', { class: 'keys', 'aria-label': 'Keys' })
  const summary = element('span', { class: 'soft small', role: 'status' })
  const more = button('Load more', loadMore, 'quiet')
  const stop = button('Stop', () => opensFirstMatch = false, 'quiet')
  const missingKey = element('a', { class: 'small' }, 'Open this name, to create or restore it')
  /** @type {Bytes} */ let folder
  /** @type {Bytes} */ let selected
  let isFirstPage = true
  let opensFirstMatch = false

  const results = loader({
    fetch,
    show,
    // Searches and further pages cost too much to follow the table.
    interval: () => isFirstPage && !search.input.value ? 1500 : undefined,
    explain: error => error.code === 'permission_denied' && deniedMessage,
  }, items, element('div', { class: 'bar apart total' }, summary, more, stop, missingKey))

  /** @param {AbortSignal} signal @param {Listed} [previous] @returns {AsyncGenerator<Listed>} */
  async function* fetch(signal, previous) {
    isFirstPage = true
    const pages = scanPage(table, newScan(folder, search.input.value), () => opensFirstMatch, signal)
    if (search.input.value) return yield* pages
    const { revision = 0 } = await table.keys(folder, folder, 1, signal)
    if (revision === previous?.revision) return yield previous
    // Only the whole page, so that the list does not shrink for a moment.
    for await (const scan of pages) if (!scan.isRunning) yield { ...scan, revision }
  }

  function restart() {
    opensFirstMatch = false
    results.restart()
  }

  function loadMore() {
    isFirstPage = false
    results.extend((signal, previous) => scanPage(table, previous, () => opensFirstMatch, signal))
  }

  /** @param {Entry} entry */
  function row({ view, path }) {
    const name = element('span')
    const link = element('a', { href: linkTo(table.name, view, path) }, icon(view), name)
    const update = () => {
      setText(name, keyName(path.slice(folder.length) || path))
      link.setAttribute('aria-current', String(view === 'key' && path === selected))
    }
    return { node: element('li', {}, link), update }
  }

  /** @param {Listed} scan */
  function show(scan) {
    const { entries, cursor, isRunning } = scan
    const text = search.input.value
    list(items, entries, entry => `${entry.view}/${entry.path}`, row)
    setText(summary, summarize(scan, !!text))
    more.hidden = !cursor || isRunning
    stop.hidden = !isRunning || !opensFirstMatch || entries.length > 0
    missingKey.hidden = !text || entries.length > 0 || isRunning
    missingKey.href = linkTo(table.name, 'key', typedPath(folder, text))
    if (opensFirstMatch && entries.length) location.assign(linkTo(table.name, 'key', entries[0].path))
    if (entries.length || !isRunning) opensFirstMatch = false
  }

  /** Opens the first match, however long it takes to find one. A path that ends with a slash is opened as a folder. */
  function openTyped() {
    const text = search.input.value
    if (!text) return
    if (text.endsWith('/')) return location.assign(linkTo(table.name, 'folder', typedPath(folder, text)))
    opensFirstMatch = true
    const scan = results.visibleData()
    if (scan?.entries.length || scan?.isRunning) show(scan)
    else if (scan?.cursor) loadMore()
    else results.reload()
  }

  /** @param {KeyboardEvent} event */
  function step(event) {
    const move = { ArrowDown: 1, ArrowUp: -1 }[event.key]
    if (!move) return
    event.preventDefault()
    const stops = [search.input, ...items.querySelectorAll('a')]
    stops[stops.findIndex(candidate => candidate === event.target) + move]?.focus()
  }

  const node = element('div', { class: 'card listing', tabindex: -1, onkeydown: step }, search.node, results.node)
  return {
    node,

    /**
     * Shows a folder. The results of a search stay while the user opens one of them.
     * @param {Bytes} path
     * @param {Bytes} [key]
     * @returns The folder that the list shows or searches.
     */
    open(path, key) {
      selected = key
      const scan = results.visibleData()
      const isListed = scan?.entries.some(entry => entry.view === 'key' && entry.path === key)
      const isSameList = scan && path === folder && !search.input.value
      if (isListed || isSameList) {
        show(scan)
        return folder
      }
      if (items.contains(document.activeElement)) node.focus()
      folder = path
      search.input.value = ''
      restart()
      return folder
    },
  }
}
