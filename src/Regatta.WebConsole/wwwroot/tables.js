// All tables of this site. A staged table's draft and rings are listed on request, or while they have a problem.

import { call } from './api.js'
import { button, checkbox, element, modal, notice, searchBox, setText, table } from './page.js'
import { linkTo, linkToReleases } from './routes.js'
import { isStaged, tableOf, withoutDraftsAndRings } from './staging.js'
import { count, duration, size } from './text.js'

/** @typedef {v1.TableStatus & { name: string, isListed?: boolean, isStaged?: boolean }} TableRow */

/** @param {AbortSignal} signal @returns {Promise<TableRow[]>} */
export async function allTables(signal) {
  const status = await call('regatta.v1.Cluster/Status', {}, signal)
    .catch(error => error.code === 'permission_denied' ? null : Promise.reject(error))
  return status
    ? Object.entries(status.tables ?? {}).map(([name, state]) => ({ name, ...state }))
    : ((await call('regatta.v1.Tables/List', {}, signal)).tables ?? []).map(({ name }) => ({ name, isListed: true }))
}

/** @param {TableRow} row */
const links = row => element('div', { class: 'bar' }, element('a', { href: linkTo(row.name) }, row.name),
  row.isStaged ? element('a', { class: 'badge', href: linkToReleases(row.name) }, 'Releases') : '')

/** @param {TableRow} row */
const hasProblem = ({ leader, following }) => leader === '0' || !!following?.reason || Number(following?.stalenessMs) > 5000

function newTable() {
  const problem = notice('bad')
  const name = element('input', { class: 'mono', required: true, autocomplete: 'off', spellcheck: 'false' })
  const submit = element('button', { class: 'primary' }, 'Create')
  async function create() {
    const request = { name: name.value.trim() }
    submit.disabled = true
    await call('regatta.v1.Tables/Create', request, AbortSignal.timeout(30_000))
      .then(() => location.assign(linkTo(request.name)), error => problem.show(error.message))
    submit.disabled = false
  }
  const dialog = modal('New table', create, problem.node,
    element('p', { class: 'soft' }, 'The table is replicated to every site that may have it.'), element('label', {}, 'Name', name),
    element('div', { class: 'bar end' }, button('Cancel', () => dialog.close()), submit))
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
  /** @param {AbortSignal} signal */
  const refresh = async signal => {
    const found = await allTables(signal)
    const names = new Set(found.map(row => row.name))
    all = found.map(row => ({ ...row, isStaged: isStaged(row.name, names) && row.name === tableOf(row.name) }))
    all.sort((a, b) => a.name < b.name ? -1 : 1)
    show()
  }
  const actions = element('div', { class: 'bar' }, showAll.node, find, button('New table', newTable))
  return { content: [element('div', { class: 'title bar' }, element('div', {}, headline, subtitle), actions), rows.node],
    refresh, interval: 3000 }
}
