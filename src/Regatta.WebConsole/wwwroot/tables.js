// All tables of this site. A staged table's draft and rings are listed on request, or while they have a problem.

import { call } from './api.js'
import { loader } from './loader.js'
import { button, checkbox, element, searchBox, setText, table } from './page.js'
import { may, mayCreateTables } from './rights.js'
import { linkTo, linkToReleases } from './routes.js'
import { isStaged, tableOf, withoutDraftsAndRings } from './staging.js'
import { count, duration, size } from './text.js'
import { writeDialog } from './write.js'

/** @typedef {v1.TableStatus & { name: string, isListed?: boolean, isStaged?: boolean }} TableRow */

/**
 * Only a user who may read all tables gets more than their names.
 * @param {import('./api.js').CallOptions} options
 * @returns {Promise<TableRow[]>}
 */
export async function allTables(options) {
  const status = may('read', '*') && await call('regatta.v1.Cluster/Status', {}, options)
    .catch(error => error.code === 'permission_denied' ? null : Promise.reject(error))
  if (status) return Object.entries(status.tables ?? {}).map(([name, state]) => ({ name, ...state }))
  const { tables = [] } = await call('regatta.v1.Tables/List', {}, options)
  return tables.map(({ name }) => ({ name, isListed: true }))
}

/** @param {TableRow} row */
const links = row => element('div', { class: 'bar' }, element('a', { href: linkTo(row.name) }, row.name),
  row.isStaged ? element('a', { class: 'badge', href: linkToReleases(row.name) }, 'Releases') : '')

/** @param {TableRow} row */
const hasProblem = ({ leader, following }) => leader === '0' || !!following?.reason || Number(following?.stalenessMs) > 5000

/** @param {TableRow[]} existing */
async function newTable(existing) {
  const input = element('input', { class: 'mono', required: true, autocomplete: 'off', spellcheck: 'false' })

  /** @returns {import('./write.js').Attempt<string>} */
  function prepare() {
    const name = input.value.trim()
    /** @param {TableRow[]} rows */
    const hasName = rows => rows.some(row => row.name === name)
    return {
      send: () => call('regatta.v1.Tables/Create', { name }, { timeout: 30_000 }).then(() => name),
      findResult: async signal => !hasName(existing) && hasName(await allTables({ signal })) ? name : undefined,
    }
  }

  const dialog = writeDialog({ title: 'New table', verb: 'Create', prepare },
    element('p', { class: 'soft' }, 'The table is replicated to every site that may have it.'), element('label', {}, 'Name', input))
  const created = await dialog.closed
  if (created) location.assign(linkTo(created))
}

/** @returns {Page} */
export function tables() {
  const headline = element('h1', {}, 'Tables')
  const subtitle = element('p', { class: 'soft' })
  const { node: find, input: filter } = searchBox('Search tables', () => show())
  const showAll = checkbox('Show drafts and rings', { onchange: () => show() })
  const rows = table('Tables',
    [['Table'], ['Revision', 'number'], ['Size', 'number'], ['Leader', 'number wide'], ['Staleness', 'number wide']])
  /** @type {TableRow[]} */ let all = []
  const show = () => {
    const counted = new Set(showAll.input.checked ? all : withoutDraftsAndRings(all))
    const found = all.filter(row => row.name.includes(filter.value) && (counted.has(row) || hasProblem(row)))
    const total = count(found.filter(row => counted.has(row)).length, 'table')
    setText(subtitle, filter.value ? `${total} of ${counted.size}.` : `${total} at this site.`)
    rows.show(found, row => `${row.name} ${row.isStaged}`, row => row.isListed ? [links(row), ...Array(4).fill('hidden')] : [
      links(row), row.revision ?? 0, size(row.dbSize), row.leader === '0' ? 'none' : row.leader ?? '',
      row.following?.stalenessMs === undefined ? '' : duration(Number(row.following.stalenessMs))])
  }
  /** @param {TableRow[]} found */
  const showReply = found => {
    const names = new Set(found.map(row => row.name))
    all = found.map(row => ({ ...row, isStaged: isStaged(row.name, names) && row.name === tableOf(row.name) }))
    all.sort((a, b) => a.name < b.name ? -1 : 1)
    show()
  }
  const create = mayCreateTables() ? button('New table', () => newTable(all)) : ''
  const actions = element('div', { class: 'bar' }, showAll.node, find, create)
  const page = loader({ fetch: signal => allTables({ signal }), show: showReply, interval: 3000 },
    element('div', { class: 'title bar' }, element('div', {}, headline, subtitle), actions), rows.node)
  return { content: [page.node] }
}
