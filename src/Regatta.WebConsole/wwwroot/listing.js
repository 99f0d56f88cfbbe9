// The list of a folder's keys and subfolders, or of the keys below it that match a search.

import { encode, prefixEnd, printable } from './bytes.js'
import { button, element, icon, list, searchBox, setText } from './page.js'
import { linkTo } from './routes.js'
import { count } from './text.js'

/** @typedef {{ view: 'folder' | 'key', path: Bytes }} Entry */

/**
 * @typedef {object} Cursor A place in a scan of the keys with a prefix.
 * @property {Bytes} prefix
 * @property {Bytes} from
 * @property {(key: Bytes) => boolean} [matches] Set for a search, which also lists the keys in subfolders.
 * @property {Cursor} [rest] The scan that follows this one.
 */

const pageSize = 200
const maxRequests = 50

/**
 * A search first reads the keys that begin with the text, which is quick in a table of any size. Then it scans the folder for keys that
 * contain the text. The text may be a whole key, or start after the folder's path.
 * @param {Bytes} folder
 * @param {string} text
 * @returns {Cursor}
 */
function firstCursor(folder, text) {
  if (!text) return { prefix: folder, from: folder }
  const typed = encode(text)
  const prefix = typed.startsWith(folder) ? typed : folder + typed
  const query = text.toLowerCase()
  /** @param {Bytes} key */
  const matchesElsewhere = key => !key.startsWith(prefix) && printable(key).toLowerCase().includes(query)
  return { prefix, from: prefix, matches: () => true, rest: { prefix: folder, from: folder, matches: matchesElsewhere } }
}

/**
 * Reads one page of entries. A folder's list skips over the content of subfolders, so their size does not matter.
 * @param {TableClient} table
 * @param {Cursor} cursor
 * @param {AbortSignal} signal
 * @returns {Promise<{ entries: Entry[], next?: Cursor }>} The entries, and where the next page starts, if there is one.
 */
async function scan(table, cursor, signal) {
  const { prefix, matches } = cursor
  let { from } = cursor
  /** @type {Entry[]} */ const entries = []
  for (let request = 0; request < maxRequests; request++) {
    const { keys, more } = await table.keys(prefix, from, matches ? 2000 : pageSize, signal)
    for (const key of keys) {
      if (key < from) continue
      if (entries.length === pageSize) return { entries, next: { ...cursor, from: key } }
      const subfolder = matches ? '' : key.slice(0, key.indexOf('/', prefix.length) + 1)
      if (!matches || matches(key)) entries.push({ view: subfolder ? 'folder' : 'key', path: subfolder || key })
      // Not key + '\0', which may exceed the limit on the length of keys.
      from = subfolder ? prefixEnd(subfolder) : key
    }
    if (!more) return { entries }
    // The next request returns this key again.
    if (entries.at(-1)?.path === from) entries.pop()
  }
  return { entries, next: { ...cursor, from } }
}

/** @param {number} found @param {Cursor} cursor @param {boolean} hasMore */
function summarize(found, { matches }, hasMore) {
  if (matches && hasMore && !found) return 'No key begins with this text. Load more to keep looking for it inside names.'
  return (matches ? count(found, 'match', 'matches') : count(found, 'item')) + (hasMore ? ' so far' : '')
}

/** @param {TableClient} table */
export function listing(table) {
  const search = searchBox('Search keys', () => load(), openTyped)
  const items = element('ul', { class: 'keys', 'aria-label': 'Keys' })
  const summary = element('span', { class: 'soft small', role: 'status' })
  const more = button('Load more', () => load(next), 'quiet')
  /** @type {Entry[]} */ let entries = []
  /** @type {Bytes} */ let folder
  /** @type {Bytes} */ let selected
  /** @type {Cursor} */ let next
  /** @type {AbortController} */ let loading
  /** @type {Int64 | 0} */ let revision
  let isFirstPage = true
  let isDenied = false

  /** @param {Entry} entry */
  function row({ view, path }) {
    const name = element('span')
    const link = element('a', { href: linkTo(table.name, view, path) }, icon(view), name)
    const update = () => {
      setText(name, printable(path.slice(folder.length) || path))
      link.setAttribute('aria-current', String(view === 'key' && path === selected))
    }
    return { node: element('li', {}, link), update }
  }

  function show() {
    list(items, entries, entry => `${entry.view}/${entry.path}`, row)
    more.hidden = next === undefined
  }

  /** @param {Cursor} [cursor] */
  async function load(cursor) {
    loading?.abort()
    const { signal } = loading = new AbortController()
    isFirstPage = cursor === undefined
    if (search.input.value) setText(summary, 'Searching…')
    if (cursor) return read(cursor, entries, signal)
    // The button would continue the previous search.
    if (search.input.value) more.hidden = true
    return read(firstCursor(folder, search.input.value), [], signal)
  }

  /**
   * Shows one more page after the entries `before`. It returns as soon as there is something to show, while a search may go on.
   * @param {Cursor} cursor
   * @param {Entry[]} before
   * @param {AbortSignal} signal
   * @returns {Promise<void>}
   */
  async function read(cursor, before, signal) {
    try {
      const page = await scan(table, cursor, signal)
      const found = [...before, ...page.entries]
      const rest = page.next ? undefined : cursor.rest
      if (rest && !found.length) return read(rest, found, signal)
      entries = found
      next = page.next
      setText(summary, summarize(found.length, cursor, Boolean(next ?? rest)))
      show()
      if (rest) read(rest, found, signal)
    } catch (error) {
      if (signal.aborted) return
      const hasOnlyPrefixRights = error.code === 'permission_denied' && cursor.matches && before.length > 0
      if (hasOnlyPrefixRights) setText(summary, `${summarize(before.length, cursor, false)}. You may not search the rest of this folder.`)
      else fail(error)
    }
  }

  /** @param {import('./api.js').ApiError} error */
  function fail(error) {
    entries = []
    next = revision = undefined
    isDenied = error.code === 'permission_denied'
    setText(summary, isDenied
      ? 'You may not list this folder. To open one that you may read, type its path, such as team-a/, and press Enter.'
      : error.message)
    show()
  }

  /** Opens the first match. A path that ends with a slash, or matches nothing, is opened as typed. */
  async function openTyped() {
    const typed = search.input.value
    const { prefix } = firstCursor(folder, typed)
    if (typed.endsWith('/')) return location.assign(linkTo(table.name, 'folder', prefix))
    await load()
    if (typed) location.assign(linkTo(table.name, 'key', entries[0]?.path ?? prefix))
  }

  /** @param {KeyboardEvent} event */
  function step(event) {
    const move = { ArrowDown: 1, ArrowUp: -1 }[event.key]
    if (!move) return
    event.preventDefault()
    const stops = [search.input, ...items.querySelectorAll('a')]
    stops[stops.findIndex(stop => stop === event.target) + move]?.focus()
  }

  return {
    node: element('div', { class: 'card listing', tabindex: -1, onkeydown: step },
      search.node, items, element('div', { class: 'bar apart' }, summary, more)),

    /**
     * Shows a folder at the next refresh. The results of a search stay while the user opens one of them.
     * @param {Bytes} path
     * @param {Bytes} [key]
     */
    open(path, key) {
      selected = key
      const isListed = entries.some(entry => entry.view === 'key' && entry.path === key)
      if (!isListed) {
        loading?.abort()
        if (items.contains(document.activeElement)) items.parentElement.focus()
        if (path !== folder || search.input.value) entries = []
        folder = path
        search.input.value = ''
        next = revision = undefined
        isFirstPage = true
        isDenied = false
      }
      show()
    },

    /**
     * Reloads the list if the table has changed. Searches and further pages cost too much for that.
     * @param {AbortSignal} signal
     */
    async refresh(signal) {
      // Each refused call is a line in the audit log.
      if (search.input.value || !isFirstPage || isDenied) return
      try {
        const { revision: now = 0 } = await table.keys(folder, folder, 1, signal)
        if (now === revision || !isFirstPage) return
        revision = now
        await load()
      } catch (error) {
        if (error.code !== 'permission_denied') throw error
        fail(error)
      }
    },

    close: () => loading?.abort(),
  }
}
