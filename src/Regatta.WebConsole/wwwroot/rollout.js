// Which sites have this revision?

import { element, list, write } from './page.js'
import { count } from './text.js'

const looks = { PRESENT: ['good', 'has it'], ABSENT: ['late', 'pending'], UNKNOWN: ['soft', 'unknown'] }

function chip() {
  const node = element('li')
  const update = ({ name, presence = 'UNKNOWN', reason }) => {
    const [color, word] = looks[presence]
    node.className = `badge ${color}`
    write(node, `${name}: ${word}${reason ? ` (${reason})` : ''}`)
  }
  return { node, update }
}

export function rollout(table) {
  const summary = element('span', { role: 'status' })
  const chips = element('ul', { class: 'bar' })
  let wanted

  function show(text, sites = []) {
    write(summary, text)
    list(chips, sites, site => site.id, chip)
  }

  /** @param revision 0: the latest one. */
  async function refresh(revision, signal) {
    if (revision !== wanted) show('Checking sites…')
    wanted = revision
    try {
      const { sites, revision: found = 0 } = await table.sitesWith(revision, signal)
      const present = sites.filter(site => site.presence === 'PRESENT').length
      if (revision === wanted) show(`Revision ${found} is confirmed at ${present} of ${count(sites.length, 'site')}`, sites)
    } catch (error) {
      if (revision === wanted) show(`Cannot check the sites: ${error.message}`)
    }
  }

  return { node: element('div', { class: 'bar rollout' }, summary, chips), refresh }
}
