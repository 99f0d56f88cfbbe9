// Whether this site may lack recent changes. A notice above every page says so.

import { call } from './api.js'
import { isAccessError } from './errors.js'
import { showSite } from './header.js'
import { formatFinding, hasFinding } from './health.js'
import { loader } from './loader.js'
import { notice } from './page.js'
import { tableOf } from './staging.js'
import { time } from './text.js'

/** @typedef {Pick<v1ext.SiteReport, 'name' | 'findings' | 'stalest' | 'lateTables' | 'stalenessMs'>} LocalSite */

const interval = 2000
/** @type {v1ext.HealthFinding.Kind[]} */ const wholeSiteKinds = ['NO_MAJORITY', 'LEADER_SITE_UNREACHABLE', 'UNKNOWN_HISTORY']
/** @type {v1ext.HealthFinding.Kind[]} */ const tableKinds = ['DIVERGED', 'LAGGING']

/** @type {{ startedAt: number, site: Promise<LocalSite> }} */ let lastCheck
/** @type {string} */ let siteName

/**
 * Once the site's name is known, the reply leaves out all other sites.
 * @returns {Promise<LocalSite>}
 */
async function fetchSite() {
  try {
    const { sites: [local] } = await call('regatta.v1ext.Site/Health', { sites: siteName ? [siteName] : [] })
    siteName = local.name
    return { ...local, findings: local.findings ?? [] }
  } catch (error) {
    // The site may have been renamed.
    siteName = undefined
    throw error
  }
}

/** The notice and the page share one call. */
function checkSite() {
  const isRecent = Date.now() - lastCheck?.startedAt < interval
  if (!isRecent) lastCheck = { startedAt: Date.now(), site: fetchSite() }
  return lastCheck.site
}

/** @param {LocalSite} site @param {string} table */
export function isStale(site, table) {
  if (hasFinding(site, ...wholeSiteKinds)) return true
  if (!hasFinding(site, ...tableKinds)) return false
  const { stalest = [], lateTables } = site
  const listsAll = stalest.length === lateTables
  return !listsAll || stalest.some(({ name }) => name === '$catalogue' || tableOf(name) === table)
}

/**
 * Also true if the node cannot tell.
 * @param {string} table
 */
export const checkIsStale = table => checkSite().then(site => isStale(site, table), () => true)

/** @param {LocalSite} site */
function describe(site) {
  const finding = site.findings.find(({ kind }) => wholeSiteKinds.includes(kind) || tableKinds.includes(kind))
  if (!finding) return ''
  const since = site.stalenessMs ? `the changes since ${time(Date.now() - Number(site.stalenessMs))}` : 'recent changes'
  const cause = finding.kind === 'LEADER_SITE_UNREACHABLE' ? 'It is cut off from the leader site.' : formatFinding(finding)
  return `This site is stale, so its pages may lack ${since}. ${cause}`
}

/** Create it again for each identity. It also names the site in the header. */
export function stalenessNotice() {
  const warning = notice('late')
  lastCheck = undefined
  return loader({
    fetch: checkSite,
    show(site) {
      showSite(site.name)
      warning.show(describe(site))
    },
    interval,
    isTimeless: true,
    loadingText: '',
    explain: error => isAccessError(error) ? '' : 'The console cannot tell whether this site is up to date.',
  }, warning.node).node
}
