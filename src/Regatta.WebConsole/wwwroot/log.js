// The log of a table: its revisions, newest first.

import { encode, printable } from './bytes.js'
import { loader } from './loader.js'
import { keyName } from './names.js'
import { button, element, searchBox, setText, table, wrappingKey } from './page.js'
import { linkTo, linkToLog } from './routes.js'
import { openTable } from './store.js'
import { count, exactTime } from './text.js'

const pageSize = 50
const visibleKeys = 3
const deniedMessage = 'You may not read all of these keys. If your rights cover a prefix, type it and press Enter.'

/** @param {string} name @param {v1ext.TableLogEntry} entry */
function changedKeys(name, { keys = [], changes: total }) {
  const changes = Number(total ?? 0)
  /** @param {v1ext.ChangedKey} change @returns {Content} */
  const line = ({ key, isDeleted }) => element('div', { class: 'changed' },
    element('a', { class: 'mono', href: linkTo(name, 'key', atob(key)) }, ...wrappingKey(keyName(atob(key)))),
    isDeleted ? element('span', { class: 'bad' }, ' deleted') : '')
  const lines = keys.map(line)
  if (changes > keys.length) lines.push(`${count(changes - keys.length, 'change')} not listed. Enter a longer prefix to see more.`)
  const rest = lines.splice(visibleKeys)
  return element('div', { class: 'small soft' }, ...keys.length ? lines : ['none'],
    rest.length ? element('details', {}, element('summary', {}, count(changes - visibleKeys, 'more change')), ...rest) : '')
}

/** @param {v1ext.TableLogResponse} page */
function footerText({ entries, nextBefore, compactedBefore }) {
  if (nextBefore) return `Searched back to revision ${nextBefore}.`
  if (compactedBefore) return `The log ends here: this node's changelog has no revisions before ${compactedBefore}.`
  return entries.length ? 'There are no older changes.' : 'No changes.'
}

/** @param {string} name @returns {Page} */
export function log(name) {
  const search = searchBox('Key prefix', undefined, () => location.assign(linkToLog(name, encode(search.input.value))))
  const rows = table('Log', [['Revision', 'tight'], ['Time', 'tight'], ['Author'], ['Message'], ['Keys']], 'stacked')
  const end = element('span', { class: 'soft', role: 'status' })
  const older = button('Load older', () => revisions.extend(fetchPage))
  /** @type {Bytes} */ let prefix

  /** @param {v1ext.TableLogEntry & { list?: Node }} entry */
  const row = entry =>
    [entry.revision, exactTime(entry.timeMs), entry.author ?? '–', entry.message ?? '–', entry.list ??= changedKeys(name, entry)]

  /** @param {AbortSignal} signal @param {v1ext.TableLogResponse} [newer] @returns {Promise<v1ext.TableLogResponse>} */
  async function fetchPage(signal, newer) {
    const page = await openTable(name).log(prefix, newer?.nextBefore, pageSize, signal)
    return { ...page, entries: [...newer?.entries ?? [], ...page.entries ?? []] }
  }

  /** @param {v1ext.TableLogResponse} page */
  function show(page) {
    rows.show(page.entries, entry => entry, row)
    rows.node.hidden = !page.entries.length
    older.hidden = !page.nextBefore
    setText(end, footerText(page))
  }

  // It does not poll, so that rows do not move while they are being read.
  const revisions = loader(
    { fetch: signal => fetchPage(signal), show, explain: error => error.code === 'permission_denied' && deniedMessage },
    rows.node, element('div', { class: 'bar below' }, older, end))

  /** @param {Route} route */
  function navigate({ path }) {
    prefix = path
    search.input.value = printable(path)
    revisions.restart()
  }

  const title = element('div', {}, element('h1', {}, 'Log of ', element('a', { href: linkTo(name) }, name)),
    element('p', { class: 'soft' }, 'The revisions that have reached this site.'))
  return { content: [element('div', { class: 'title bar' }, title, search.node), revisions.node], navigate }
}
