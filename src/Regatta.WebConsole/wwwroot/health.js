// The server's health check, and its findings.

import { call } from './api.js'
import { sentence } from './text.js'

/** @param {Pick<Site, 'findings'>} site @param {...v1ext.HealthFinding.Kind} kinds */
export const hasFinding = (site, ...kinds) => site.findings.some(finding => kinds.includes(finding.kind))

/** @param {v1ext.HealthFinding} finding */
export const formatFinding = ({ message }) => sentence(message)

/**
 * This site comes first. A node without details has `missing`, which says why.
 * @param {AbortSignal} signal
 */
export async function checkHealth(signal) {
  const { sites, nodes, checkedNodes, tables = [] } = await call('regatta.v1ext.Site/Health', {}, { signal })
  return {
    sites: sites.map(site => ({ ...site, findings: site.findings ?? [] })),
    nodes: nodes.map(node => {
      const hasResponded = checkedNodes.includes(node.nodeId)
      return { ...node, hasResponded, missing: !node.details && (hasResponded ? 'hidden' : 'unknown') }
    }),
    tables,
  }
}

/** @param {NodeHealth[]} nodes */
export const hiddenDetails = nodes =>
  nodes.some(node => node.missing === 'hidden') && 'Some details are hidden. To see them, you need the right to read all tables.'
