// Scheduled backups: how recent they are at each site, and where the nodes of this site store them.

import { checkHealth, formatFinding, hasFinding, hiddenDetails } from './health.js'
import { loader } from './loader.js'
import { badge, command, element, notice, section, setText, table, twoLines } from './page.js'
import { count, duration, size } from './text.js'

/** @typedef {{ site: v1ext.SiteReport, state: ReturnType<typeof backupStatus> }} SiteBackups */

const colors = ['bad', 'late', 'good', 'soft']
const maxNamedSites = 3

/**
 * @param {v1ext.SiteReport} site
 * @returns {[Color, string, string?]} A color, a word, and the reason.
 */
function backupStatus(site) {
  if (hasFinding(site, 'SITE_SILENT', 'NO_REPORT')) return ['late', 'Unknown', 'There is no recent report from this site.']
  const problems = site.findings.filter(finding => finding.kind === 'BACKUP')
  if (problems.length) return ['bad', 'Failing', problems.map(finding => `${formatFinding(finding)} ${finding.detail ?? ''}`).join(' ')]
  if (site.schedulesBackups) return site.backupAgeMs ? ['good', 'On schedule'] : ['late', 'No backup yet']
  return hasFinding(site, 'NODE_UNREACHABLE', 'UNCHECKED') ? ['late', 'Unknown', 'The site was not fully checked.']
    : ['soft', 'Not scheduled']
}

/**
 * The worst state of any site.
 * @param {SiteBackups[]} rows The worst come first.
 */
function summarize(rows) {
  const [, label] = rows[0].state
  const sites = rows.filter(row => row.state[1] === label).map(row => row.site)
  const names = sites.length > maxNamedSites ? count(sites.length, 'site') : new Intl.ListFormat('en').format(sites.map(site => site.name))
  switch (label) {
    case 'Failing': return `Backups are failing at ${names}`
    case 'Unknown': return `The state of backups at ${names} is unknown`
    case 'No backup yet': return `There is no backup yet at ${names}`
    case 'Not scheduled': return 'No site schedules backups'
  }
  const oldest = Math.max(...sites.map(site => Number(site.backupAgeMs)))
  return `Backups are on schedule, with data from at most ${duration(oldest)} ago`
}

/** @param {SiteBackups} row */
const siteRow = ({ site, state: [color, label, reason] }) => [site.name, twoLines(badge(color, label), reason),
  site.backupAgeMs ? `${duration(Number(site.backupAgeMs))} old` : label === 'Unknown' ? 'unknown' : 'none']

/** @param {NodeHealth} node */
function nodeRow({ nodeId, details, missing }) {
  if (!details?.backups) return [`Node ${nodeId}`, ...Array(3).fill(missing || 'none')]
  const { storage, intervalMs, keep, newestId, newestBytes } = details.backups
  return [`Node ${nodeId}`, storage, `every ${duration(Number(intervalMs))}, keeps ${keep ? count(keep, 'backup') : 'all'}`,
    newestId ? twoLines(newestId, newestBytes ? size(newestBytes) : 'empty: the site had no tables yet') : 'none yet']
}

/** @returns {Page} */
export function backups() {
  const headline = element('h1', {}, 'Backups')
  const hidden = notice('soft')
  const siteTable = table('Backups by site', [['Site'], ['Status'], ['Newest data']], 'stacked')
  const nodeTable = table('Backups by node', [['Node'], ['Storage'], ['Schedule'], ['Last backup seen']], 'stacked')
  /** @param {Awaited<ReturnType<typeof checkHealth>>} health */
  const show = ({ sites, nodes }) => {
    const statuses = sites.map(site => ({ site, state: backupStatus(site) }))
      .sort((a, b) => colors.indexOf(a.state[0]) - colors.indexOf(b.state[0]))
    setText(headline, summarize(statuses))
    siteTable.show(statuses, row => row.site.id, siteRow)
    nodeTable.show(nodes, node => node.nodeId, nodeRow)
    hidden.show(hiddenDetails(nodes))
  }
  const page = loader({ fetch: checkHealth, show, interval: 3000 },
    headline,
    element('p', { class: 'soft' }, 'Nodes make backups if ', element('code', {}, 'backup.storage'),
      ' is set. To see older and manual backups, run ', command('regatta backup list STORAGE'), '.'),
    siteTable.node, section('At this site', hidden.node, nodeTable.node))
  return { content: [page.node] }
}
