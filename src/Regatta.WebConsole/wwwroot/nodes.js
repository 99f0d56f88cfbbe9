// The nodes of this site: whether they answer, their version, disk and uptime, and what they lead.

import { call } from './api.js'
import { checkHealth, formatFinding, hiddenDetails } from './health.js'
import { loader } from './loader.js'
import { badge, element, notice, setText, table, twoLines } from './page.js'
import { withoutDraftsAndRings } from './staging.js'
import { count, duration, size } from './text.js'

/** @type {Partial<Record<v1ext.SiteNode.State, string>>} */
const stateLabels = { JOINING: 'Joining', LEAVING: 'Leaving' }
/** @type {v1ext.HealthFinding.Kind[]} */
const nodeFindingKinds = ['NO_MAJORITY', 'NODE_UNREACHABLE', 'NOT_READY', 'DISK_LOW', 'CERTIFICATE', 'CLOCK_SKEW', 'LIMIT_REACHED']

/** @param {NodeHealth} node */
function status({ hasResponded, isConnected, state }) {
  if (hasResponded) return stateLabels[state] ? badge('late', stateLabels[state]) : badge('good', 'Up')
  return twoLines(isConnected ? badge('late', 'No answer') : badge('bad', 'Unreachable'), stateLabels[state])
}

/** @param {v1ext.NodeDetails} details */
function disk({ diskFreeBytes = '0', diskTotalBytes }) {
  if (!diskTotalBytes) return 'unknown'
  const value = (1 - Number(diskFreeBytes) / Number(diskTotalBytes)).toFixed(2)
  return element('div', {}, `${Math.round(100 * Number(value))}% full, ${size(diskFreeBytes)} free`,
    element('meter', { value, low: .8, high: .95, optimum: 0, 'aria-label': 'Disk space used' }))
}

/**
 * Shortens the commit hash.
 * @param {v1ext.NodeDetails} details
 */
const version = details => details.version.replace(/(\+\w{8})\w+$/, '$1')

/** @returns {Page} */
export function nodes() {
  const headline = element('h1', {}, 'Nodes')
  const [problems, mixed, hidden] = [notice('bad'), notice('late'), notice('soft')]
  const rows = table('Nodes', [['Node'], ['Status'], ['Version'], ['Uptime'], ['Disk'], ['Leads'], ['Addresses']], 'stacked')
  /** @param {AbortSignal} signal */
  const fetch = signal => Promise.all([checkHealth(signal), call('regatta.v1.Cluster/MemberList', {}, { signal })])
  /** @param {Awaited<ReturnType<typeof fetch>>} replies */
  const show = ([{ sites: [site], nodes: all, tables }, { members = [] }]) => {
    const up = all.filter(node => node.hasResponded).length
    setText(headline, `${up} of ${count(all.length, 'node')} ${up === 1 ? 'is' : 'are'} up`)
    problems.show(site.findings.filter(finding => nodeFindingKinds.includes(finding.kind)).map(formatFinding).join(' '))
    mixed.show(new Set(all.map(node => node.details?.version).filter(Boolean)).size > 1 && 'The nodes run different versions.')
    hidden.show(hiddenDetails(all))
    rows.show(all, node => node.nodeId, node => {
      const { nodeId, details, missing, address } = node
      const member = members.find(peer => peer.id === nodeId)
      return [twoLines(`Node ${nodeId}`, member?.name), status(node),
        missing || version(details), missing || duration(Number(details.uptimeMs ?? 0)), missing || disk(details),
        node.hasResponded ? count(withoutDraftsAndRings(tables).filter(health => health.leader === nodeId).length, 'table') : missing,
        twoLines(member?.clientURLs?.join(' ') ?? '', address && `peers: ${address}`)]
    })
  }
  const page = loader({ fetch, show, interval: 2000 },
    headline, element('p', { class: 'soft' }, 'The nodes of this site, as seen by the one that serves this page.'),
    problems.node, mixed.node, hidden.node, rows.node)
  return { content: [page.node] }
}
