// All tables of this site.

import { call } from './api.js'
import { forbidden } from './nodes.js'
import { element, searchBox, table, write } from './page.js'
import { linkTo } from './routes.js'
import { count, duration, size } from './text.js'

export function tables() {
  const headline = element('h1', {}, 'Tables')
  const more = element('p', { class: 'soft' })
  const { node: find, input: filter } = searchBox('Search tables', () => show())
  const rows = table('Tables', [['Table'], ['Revision', 'number'], ['Size', 'number'], ['Leader', 'number wide'], ['Staleness', 'number wide']])
  let all = []
  const show = () => {
    const found = all.filter(one => one.name.includes(filter.value))
    write(more, filter.value ? `${count(found.length, 'table')} of ${all.length}.` : `${count(all.length, 'table')} at this site.`)
    rows.show(found, one => one.name, one => [
      element('a', { href: linkTo(one.name) }, one.name), one.revision ?? (one.isListed ? '' : 0), one.isListed ? '' : size(one.dbSize), one.leader === '0' ? 'none' : one.leader ?? '',
      one.following?.stalenessMs === undefined ? '' : duration(Number(one.following.stalenessMs))])
  }
  const refresh = async signal => {
    const status = await call('regatta.v1.Cluster/Status', {}, signal).catch(forbidden)
    all = status
      ? Object.entries(status.tables ?? {}).map(([name, state]) => ({ name, ...state }))
      : ((await call('regatta.v1.Tables/List', {}, signal)).tables ?? []).map(({ name }) => ({ name, isListed: true }))
    all.sort((a, b) => a.name < b.name ? -1 : 1)
    show()
  }
  return { content: [element('div', { class: 'title' }, element('div', {}, headline, more), find), rows.whole], refresh, interval: 3000 }
}
