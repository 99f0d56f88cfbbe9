// The keys of a table: values, history, and changes as they come.

import { call, stream } from './api.js'
import { element, list, write } from './page.js'
import { count, fromBytes, fromText, pretty, shown, size, toBytes } from './text.js'

const page = 100
const mostChanges = 200

/** The end of the range of all keys that begin so. */
function endOf(prefix) {
  const bytes = new TextEncoder().encode(prefix)
  let length = bytes.length
  while (length > 0 && bytes[length - 1] === 255) length--
  if (length === 0) return [0]
  return [...bytes.subarray(0, length - 1), bytes[length - 1] + 1]
}

const range = prefix => ({ key: prefix ? fromText(prefix) : fromBytes([0]), rangeEnd: fromBytes(endOf(prefix)) })

export function keys(name) {
  const tableName = fromText(name)
  const headline = element('h1', {}, name)
  const more = element('p', { class: 'soft', 'aria-live': 'polite' }, 'Reading…')
  const filter = element('input', { type: 'search', id: 'filter', autocomplete: 'off', spellcheck: 'false', oninput: () => read() })
  const found = element('ul', { class: 'keys', 'aria-label': 'Keys', onkeydown: step })
  const next = element('button', { type: 'button', hidden: true, onclick: () => read(known.at(-1)) }, 'More keys')
  const chosen = element('section', { 'aria-label': 'Chosen key' }, element('p', { class: 'soft' }, 'Choose a key to see its value and history.'))
  const live = element('input', { type: 'checkbox', id: 'live', onchange: () => live.checked ? follow() : watching?.abort() })
  const changes = element('ol', { class: 'changes', 'aria-label': 'Changes' })
  let known = []
  let reading
  let opening
  let watching
  let current

  /** Reads the first page, or the one after a key. */
  async function read(after) {
    reading?.abort()
    const { signal } = reading = new AbortController()
    try {
      const wanted = range(filter.value)
      // The key after it, in the order of keys.
      if (after) wanted.key = fromBytes([...toBytes(after.key), 0])
      const reply = await call('regatta.v1.KV/Range', { table: tableName, ...wanted, keysOnly: true, limit: page }, signal)
      known = [...after ? known : [], ...reply.kvs ?? []]
      next.hidden = !reply.more
      write(more, `${count(known.length, 'key')}${reply.more ? ', and more' : ''}, at revision ${reply.header?.revision ?? 0}.`)
      showKeys()
    } catch (error) {
      if (!signal.aborted) write(more, error.message)
    }
  }

  const showKeys = () => list(found, known, one => one.key, one => {
    const button = element('button', { type: 'button', onclick: () => open(one.key) }, shown(one.key))
    return { node: element('li', {}, button), update: () => one.key === current ? button.setAttribute('aria-current', 'true') : button.removeAttribute('aria-current') }
  })

  /** Shows the value first: the history takes longer, and needs a majority of the site. */
  async function open(key) {
    current = key
    showKeys()
    opening?.abort()
    const { signal } = opening = new AbortController()
    chosen.replaceChildren()
    try {
      const { kvs: [record] = [] } = await call('regatta.v1.KV/Range', { table: tableName, key }, signal)
      const facts = record ? `${size(toBytes(record.value).length)}, written at revision ${record.modRevision}, ${count(record.version, 'version')}.` : 'It was deleted.'
      chosen.append(element('h2', {}, shown(key)), element('p', { class: 'soft' }, facts), ...record ? [element('pre', { tabindex: 0 }, pretty(record.value))] : [])
      let past = []
      for await (const { changes: some = [] } of stream('regatta.v1ext.History/Key', { table: tableName, key }, signal)) past = [...past, ...some].slice(-mostChanges)
      const rows = past.reverse().map(change => element('li', {}, `Revision ${change.revision}${change.timeMs ? `, ${new Date(Number(change.timeMs)).toLocaleString()}` : ''}${change.author ? `, by ${change.author}` : ''}: `,
        change.kv ? shown(change.kv.value).slice(0, 200) : 'deleted'))
      chosen.append(element('h2', {}, rows.length < mostChanges ? 'History' : `History: the last ${mostChanges} changes`),
        rows.length ? element('ol', { class: 'changes' }, ...rows) : element('p', { class: 'soft' }, 'The changelog has no change of it any more.'))
    } catch (error) {
      if (!signal.aborted) chosen.append(element('p', { class: 'bad' }, error.message))
    }
  }

  /** Shows changes as they come, the newest first, until the box is cleared. */
  async function follow() {
    const { signal } = watching = new AbortController()
    changes.replaceChildren()
    try {
      for await (const { events = [], end } of stream('regatta.v1.KV/Watch', { create: { watchId: 1, table: tableName, ...range('') } }, signal)) {
        if (end) throw new Error(end.reason)
        for (const { type, kv } of events) changes.prepend(element('li', {}, `${kv.modRevision} ${shown(kv.key)} `, type === 'DELETE' ? 'was deleted' : `= ${shown(kv.value).slice(0, 200)}`))
        while (changes.children.length > mostChanges) changes.lastChild.remove()
        if (events.length && next.hidden) read()
      }
    } catch (error) {
      if (!signal.aborted) changes.prepend(element('li', { class: 'bad' }, error.message))
    }
    live.checked = false
  }

  function step(event) {
    const move = { ArrowDown: 'nextElementSibling', ArrowUp: 'previousElementSibling' }[event.key]
    const target = move && event.target.closest('li')?.[move]?.firstChild
    if (!target) return
    event.preventDefault()
    target.focus()
  }

  const find = element('form', { role: 'search', onsubmit: event => event.preventDefault() }, element('label', {}, 'Keys that begin with (Ctrl+K)', filter))
  return {
    content: [headline, more, find, element('div', { class: 'browser' }, element('div', {}, found, next), chosen),
      element('h2', {}, 'Changes'), element('label', { for: 'live' }, element('span', {}, live, ' Show them as they come')), changes],
    refresh: () => read(),
    close: () => [reading, opening, watching].forEach(one => one?.abort()),
  }
}
