// Which sites have this revision?

import { call } from './api.js'
import { element, list, setText } from './page.js'
import { count } from './text.js'

/** @type {Partial<Record<v1ext.RevisionAtSite.Presence, [Color, string]>>} */
const styles = { PRESENT: ['good', 'has it'], ABSENT: ['late', 'pending'], UNKNOWN: ['soft', 'unknown'] }
const maxChips = 12

/** @type {{ table: string, revision: Int64, leaderId: Promise<string | void> }} */ let lastSave

/**
 * The leader site has acknowledged a save, so it has the revision even before its next report says so.
 * @param {TableClient} table
 * @param {Int64} revision
 */
export function recordSave(table, revision) {
  const leaderId = call('regatta.v1ext.Site/Sites', {}).then(({ sites }) => sites.find(site => site.leads)?.id, () => {})
  lastSave = { table: table.name, revision, leaderId }
}

function chip() {
  const node = element('li')
  /** @param {v1ext.RevisionAtSite} site */
  const update = ({ name, presence = 'UNKNOWN', reason }) => {
    const [color, label] = styles[presence]
    node.className = `badge ${color}`
    setText(node, `${name}: ${label}${reason ? ` (${reason})` : ''}`)
  }
  return { node, update }
}

/** @param {TableClient} table */
export function rollout(table) {
  const summary = element('span', { role: 'status' })
  const chips = element('ul', { class: 'bar' })
  /** @type {string | 0} */ let requestedRevision

  /** @param {string} text @param {v1ext.RevisionAtSite[]} sites */
  function show(text, sites = []) {
    const shown = sites.length > maxChips ? sites.filter(site => site.presence !== 'PRESENT') : sites
    setText(summary, shown.length > maxChips ? `${text}. The first ${maxChips} of the others:` : text)
    list(chips, shown.slice(0, maxChips), site => site.id, chip)
  }

  /**
   * @param {string | 0} revision 0: the latest one.
   * @param {AbortSignal} [signal]
   */
  async function refresh(revision, signal) {
    const save = lastSave?.table === table.name && lastSave.revision === revision ? lastSave : undefined
    const saved = save ? 'Saved. ' : ''
    if (revision !== requestedRevision) show(`${saved}Checking sites…`)
    requestedRevision = revision
    try {
      const { sites: all, revision: found = 0 } = await table.sitesWith(revision, signal)
      const sites = all.filter(site => site.presence !== 'EXCLUDED')
      const leaderId = await save?.leaderId
      const leader = sites.find(site => site.id === leaderId)
      if (leader?.presence === 'ABSENT') Object.assign(leader, { presence: 'PRESENT', reason: '' })
      const present = sites.filter(site => site.presence === 'PRESENT').length
      if (revision === requestedRevision)
        show(`${saved}Revision ${found} is confirmed at ${present} of ${count(sites.length, 'site')}`, sites)
    } catch (error) {
      if (revision === requestedRevision) show(`${saved}Cannot check the sites: ${error.message}`)
    }
  }

  return { node: element('div', { class: 'bar rollout' }, summary, chips), refresh }
}
