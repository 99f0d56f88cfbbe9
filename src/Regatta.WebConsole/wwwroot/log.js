// The log of a table: its revisions, newest first.

import { encode, printable } from './bytes.js'
import { button, element, notice, searchBox, setText, table, wrappingKey } from './page.js'
import { linkTo, linkToLog } from './routes.js'
import { openTable } from './store.js'
import { count, exactTime } from './text.js'

const pageSize = 50
const visibleKeys = 3

/** @param {string} name @param {v1ext.TableLogEntry} entry */
function changedKeys(name, { keys = [], changes: total }) {
  const changes = Number(total ?? 0)
  /** @param {v1ext.ChangedKey} change @returns {Content} */
  const line = ({ key, isDeleted }) => element('div', { class: 'changed' },
    element('a', { class: 'mono', href: linkTo(name, 'key', atob(key)) }, ...wrappingKey(printable(atob(key)))),
    isDeleted ? element('span', { class: 'bad' }, ' deleted') : '')
  const lines = keys.map(line)
  if (changes > keys.length) lines.push(`${count(changes - keys.length, 'change')} not listed. Enter a longer prefix to see more.`)
  const rest = lines.splice(visibleKeys)
  return element('div', { class: 'small soft' }, ...keys.length ? lines : ['none'],
    rest.length ? element('details', {}, element('summary', {}, count(changes - visibleKeys, 'more change')), ...rest) : '')
}

/** @param {v1ext.TableLogResponse} page @param {boolean} isEmpty */
function footerText({ nextBefore, compactedBefore }, isEmpty) {
  if (nextBefore) return `Searched back to revision ${nextBefore}.`
  if (compactedBefore) return `The log ends here: this node's changelog has no revisions before ${compactedBefore}.`
  return isEmpty ? 'No changes.' : 'There are no older changes.'
}

/** @param {string} name @returns {Page} */
export function log(name) {
  const subtitle = element('p', { class: 'soft' })
  const problem = notice('bad')
  const search = searchBox('Key prefix', undefined, () => location.assign(linkToLog(name, encode(search.input.value))))
  const rows = table('Log', [['Revision', 'tight'], ['Time', 'tight'], ['Author'], ['Message'], ['Keys']], 'stacked')
  const end = element('span', { class: 'soft', role: 'status' })
  const older = button('Load older', () => load(AbortSignal.timeout(30_000)).catch(error => problem.show(error.message)))
  /** @type {{ prefix: Bytes, entries: v1ext.TableLogEntry[], before?: Int64, isDone?: boolean }} */ let query

  /** @param {v1ext.TableLogEntry & { list?: Node }} entry */
  const row = entry =>
    [entry.revision, exactTime(entry.timeMs), entry.author ?? '–', entry.message ?? '–', entry.list ??= changedKeys(name, entry)]

  /** @param {Route} route */
  function navigate({ path }) {
    query = { prefix: path, entries: [] }
    search.input.value = printable(path)
    rows.node.hidden = older.hidden = true
    problem.show()
    setText(end, '')
  }

  /** @param {AbortSignal} signal */
  async function load(signal) {
    const requested = query
    const page = await openTable(name).log(requested.prefix, requested.before, pageSize, signal)
    if (query !== requested) return
    query = { ...requested, isDone: true, before: page.nextBefore, entries: [...requested.entries, ...page.entries ?? []] }
    if (!requested.before) setText(subtitle, `The revisions that had reached this site by ${exactTime(Date.now())}.`)
    rows.show(query.entries, entry => entry, row)
    rows.node.hidden = !query.entries.length
    older.hidden = !page.nextBefore
    problem.show()
    setText(end, footerText(page, !query.entries.length))
  }

  // Asks only once, so that rows do not move while they are being read.
  /** @param {AbortSignal} signal */
  async function refresh(signal) {
    if (query.isDone) return
    await load(signal).catch(error => {
      if (error.code !== 'permission_denied') throw error
      query.isDone = true
      problem.show('You may not read all of these keys. If your rights cover a prefix, type it and press Enter.')
    })
  }

  return {
    content: [
      element('div', { class: 'title bar' },
        element('div', {}, element('h1', {}, 'Log of ', element('a', { href: linkTo(name) }, name)), subtitle), search.node),
      problem.node, rows.node, element('div', { class: 'bar below' }, older, end)],
    navigate,
    refresh,
    interval: 3000,
  }
}
