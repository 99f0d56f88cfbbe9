// Scheduled backups: how recent they are at each site, and where the nodes of this site store them.

import { checkHealth, formatFinding, hasFinding, hiddenDetails } from './health.js'
import { badge, element, notice, section, setText, table, twoLines } from './page.js'
import { count, duration, size } from './text.js'

const colors = ['bad', 'late', 'good', 'soft']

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

/** @param {{ site: v1ext.SiteReport, state: ReturnType<typeof backupStatus> }} row */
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
  /** @param {AbortSignal} signal */
  const refresh = async signal => {
    const { sites, nodes } = await checkHealth(signal)
    const ages = sites.filter(site => site.backupAgeMs).map(site => Number(site.backupAgeMs))
    setText(headline, ages.length ? `The newest backup has data from ${duration(Math.min(...ages))} ago` : 'No scheduled backup is known')
    const statuses = sites.map(site => ({ site, state: backupStatus(site) }))
      .sort((a, b) => colors.indexOf(a.state[0]) - colors.indexOf(b.state[0]))
    siteTable.show(statuses, row => row.site.id, siteRow)
    nodeTable.show(nodes, node => node.nodeId, nodeRow)
    hidden.show(hiddenDetails(nodes))
  }
  return {
    content: [headline,
      element('p', { class: 'soft' }, 'Nodes make backups if ', element('code', {}, 'backup.storage'),
        ' is set. To see older and manual backups, run ',
        element('code', {}, 'regatta backup list STORAGE'), '.'),
      siteTable.node, section('At this site', hidden.node, nodeTable.node)],
    refresh,
    interval: 3000,
  }
}
