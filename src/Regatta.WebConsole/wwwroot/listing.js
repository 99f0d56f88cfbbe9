// The list of a folder's keys and subfolders, or of the keys below it that match a search.

import { encode, prefixEnd, printable } from './bytes.js'
import { button, element, icon, list, searchBox, setText } from './page.js'
import { linkTo } from './routes.js'
import { count } from './text.js'

/** @typedef {{ view: 'folder' | 'key', path: Bytes }} Entry */

const pageSize = 200
const maxRequests = 50

/**
 * Reads one page of entries. It skips over the content of subfolders, so their size does not matter.
 * @param {TableClient} table
 * @param {Bytes} folder
 * @param {string} query
 * @param {Bytes} from
 * @param {AbortSignal} signal
 * @returns {Promise<{ entries: Entry[], next?: Bytes }>} The entries, and the key at which the next page starts, if there is one.
 */
async function scan(table, folder, query, from, signal) {
  /** @type {Entry[]} */ const entries = []
  for (let request = 0; request < maxRequests; request++) {
    const { keys, more } = await table.keys(folder, from, query ? 2000 : pageSize, signal)
    for (const key of keys) {
      if (key < from) continue
      if (entries.length === pageSize) return { entries, next: key }
      const subfolder = query ? '' : key.slice(0, key.indexOf('/', folder.length) + 1)
      if (printable(key).toLowerCase().includes(query)) entries.push({ view: subfolder ? 'folder' : 'key', path: subfolder || key })
      // Not key + '\0', which may exceed the limit on the length of keys.
      from = subfolder ? prefixEnd(subfolder) : key
    }
    if (!more) return { entries }
    // The next request returns this key again.
    if (entries.at(-1)?.path === from) entries.pop()
  }
  return { entries, next: from }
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
  /** @type {Bytes} */ let next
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

  /** @param {Bytes} [from] */
  async function load(from) {
    loading?.abort()
    const { signal } = loading = new AbortController()
    const query = search.input.value.toLowerCase()
    isFirstPage = from === undefined
    try {
      const page = await scan(table, folder, query, from ?? folder, signal)
      entries = isFirstPage ? page.entries : [...entries, ...page.entries]
      next = page.next
      setText(summary, (query ? count(entries.length, 'match', 'matches') : count(entries.length, 'item')) + (next ? ' so far' : ''))
    } catch (error) {
      if (!signal.aborted) fail(error)
    }
    show()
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
    const typed = encode(search.input.value)
    if (typed.endsWith('/')) return location.assign(linkTo(table.name, 'folder', folder + typed))
    await load()
    if (typed) location.assign(linkTo(table.name, 'key', entries[0]?.path ?? folder + typed))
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
