// Which sites have this revision?

import { call } from './api.js'
import { loader } from './loader.js'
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
  const leaderId = call('regatta.v1ext.Site/Sites').then(({ sites }) => sites.find(site => site.leads)?.id, () => {})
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

/** The editor no longer shows what was saved. */
export function forgetSave() {
  lastSave = undefined
}

/** @param {TableClient} table @param {string | 0} revision 0: the latest one. */
export function rollout(table, revision) {
  const summary = element('span', { role: 'status' })
  const chips = element('ul', { class: 'bar' })
  const save = lastSave?.table === table.name && lastSave.revision === revision ? lastSave : undefined
  const saved = () => save && save === lastSave ? 'Saved. ' : ''

  /** @param {AbortSignal} signal */
  async function fetch(signal) {
    const { sites: all, revision: found = 0 } = await table.sitesWith(revision, signal)
    const sites = all.filter(site => site.presence !== 'EXCLUDED')
    const leaderId = await save?.leaderId
    const leader = sites.find(site => site.id === leaderId)
    if (leader?.presence === 'ABSENT') Object.assign(leader, { presence: 'PRESENT', reason: '' })
    return { sites, found }
  }

  /** @param {Awaited<ReturnType<typeof fetch>>} presence */
  function show({ sites, found }) {
    const lacking = sites.filter(site => site.presence !== 'PRESENT')
    const text = `${saved()}Revision ${found} is confirmed at ${sites.length - lacking.length} of ${count(sites.length, 'site')}`
    const shown = sites.length > maxChips ? lacking : sites
    setText(summary, shown.length > maxChips ? `${text}. The first ${maxChips} of the others:` : text)
    list(chips, shown.slice(0, maxChips), site => site.id, chip)
  }

  const sites = loader({
    fetch,
    show,
    interval: 1500,
    loadingText: `${saved()}Checking sites…`,
    explain: error => `${saved()}Cannot check the sites. ${error.message}`,
  }, element('div', { class: 'bar apart' }, summary, chips))
  return element('div', { class: 'rollout' }, sites.node)
}
