// The server's verdict about each site, its reasons, and the releases in progress.

import { call } from './api.js'
import { graphs } from './graphs.js'
import { formatFinding, hasFinding } from './health.js'
import { loader } from './loader.js'
import { button, element, list, searchBox, setMessage, setText } from './page.js'
import { releaseHeadline } from './release-text.js'
import { linkToReleases } from './routes.js'
import { tableOf, withoutDraftsAndRings } from './staging.js'
import { isStale } from './staleness.js'
import { count, duration, size } from './text.js'
import { countByHealth, inTreeOrder, linkRelays, pathFrom } from './tree.js'
/** @import { ReleaseView } from './release-actions.js' */

const pageSize = 12
const overdueAfter = 5000
/** An idle node measures its staleness only once a second, so a site that has every change reports up to about this much. */
const idleStaleness = 1500

/** How each verdict is shown. Problems come first, but not their consequences. */
const styles = {
  HEALTHY: { label: 'Healthy', color: 'good', weight: 0 },
  UNKNOWN: { label: 'Unknown', color: 'late', weight: 1 },
  UNHEALTHY: { label: 'Unhealthy', color: 'bad', weight: 4 },
}

/**
 * A site's late tables. The catalogue is replicated like a table, but users do not count it as one. Drafts and rings are
 * listed, but count as their table.
 * @param {Site} site
 */
function lateTablesOf({ stalest = [], lateTables = 0 }) {
  const listed = stalest.filter(table => table.name !== '$catalogue')
  return { listed, total: new Set(listed.map(table => tableOf(table.name))).size, isPartial: lateTables > stalest.length }
}

/**
 * The staleness that the site has reported. The node adds the report's age, which counts as soon as the next report is overdue.
 * @param {Site} site
 */
function stalenessOf(site) {
  return Math.max(0, Number(site.stalenessMs) - (site.ageMs > overdueAfter ? 0 : site.ageMs))
}

/**
 * The label of a site's link, and its tooltip. Staleness is an upper bound, which says little about a site that waits for no change.
 * @param {Site} site
 */
function lagOf(site) {
  if (site.stalenessMs === undefined) return { text: 'lag unknown', title: '' }
  const staleness = stalenessOf(site)
  const isUpToDate = !site.behindBytes && staleness <= idleStaleness
  return { text: isUpToDate ? 'up to date' : `lag ≤ ${duration(staleness)}`, title: `Staleness at most ${duration(staleness)}` }
}

/** A site in the picture: its card, and its link to its upstream. */
function card() {
  const lag = element('span')
  const name = element('h2')
  const label = element('span')
  const metadata = element('p', { class: 'soft small' })
  const reasons = element('p')
  const late = element('ul')
  const summary = element('summary')
  const details = element('details', {}, summary, late)
  const node = element('li', {}, element('div', { class: 'wire' }, lag),
    element('div', { class: 'card' }, element('div', { class: 'bar apart' }, name, label), metadata, reasons, details))
  /** @param {SiteEntry} entry */
  const update = ({ site, style, isLocal, relay, descendants }) => {
    node.className = `site ${style.color}-site depth-${Math.min(pathFrom(relay).length, 3)}`
    label.className = `badge ${style.color}`
    setText(name, site.name)
    setText(label, style.label)
    setMessage(reasons, site.findings.map(formatFinding).join(' '))
    const { text, title } = lagOf(site)
    setText(lag, text)
    lag.title = title
    const isCurrent = !hasFinding(site, 'SITE_SILENT', 'NO_REPORT')
    setText(metadata, [
      site.ageMs !== undefined && (site.leads ? 'Leader site' : relay ? `Follows ${relay.site.name}` : 'Follower site'),
      descendants.length && `relay for ${count(descendants.length, 'site')}: ${countByHealth(descendants)}`,
      isCurrent && site.nodes && `${site.nodesConnected ?? 0} of ${count(site.nodes, 'node')} up`,
      isCurrent && site.lateTables && site.behindBytes && `${size(site.behindBytes)} behind`,
      isLocal && 'you are here',
    ].filter(Boolean).join(' · '))
    const { listed, total, isPartial } = lateTablesOf(site)
    details.hidden = !listed.length
    setText(summary, `${count(total, 'lagging table')}${isPartial ? ' or more (only the stalest are listed)' : ''}`)
    list(late, listed, table => table.name, lateTable)
  }
  return { node, update }
}

function lateTable() {
  const node = element('li')
  /** @param {v1ext.FollowedTable} table */
  const update = ({ name, revision = '0', following: { leaderRevision, stalenessMs } }) => setText(node,
    `${name}: revision ${revision} of ${leaderRevision ?? 'unknown'}, `
    + `staleness ${stalenessMs === undefined ? 'unknown' : duration(Number(stalenessMs))}`)
  return { node, update }
}

/** @param {ReleaseView} view */
function releaseInProgress({ status: { table } }) {
  const { node, show } = releaseHeadline(element('a', { href: linkToReleases(table) }, table), ': ')
  return { node, update: (/** @type {ReleaseView} */ view) => show(view.status, view.isStale) }
}

/**
 * Without the endpoint, the command would go to whichever site the user's context names.
 * @param {Site} site
 */
function outageAdvice({ endpoint = 'ADDRESS' }) {
  const argument = /^[\w:/.-]+$/.test(endpoint) ? endpoint : `'${endpoint.replaceAll("'", '')}'`
  return 'Reads still work here, but writes fail. If the leader site is lost for good, see what a promotion would do: '
    + `\`regatta site promote --force --dry-run --endpoints ${argument}\``
}

/** @param {v1ext.HealthResponse.Verdict} verdict @param {SiteEntry[]} all */
function summarize(verdict, all) {
  if (verdict === 'HEALTHY') return all.length === 1 ? 'The site is healthy' : `All ${all.length} sites are healthy`
  if (verdict !== 'UNHEALTHY') return 'No problem was found, but not everything could be checked'
  const unhealthy = all.filter(entry => entry.site.verdict === 'UNHEALTHY')
  if (unhealthy.length > 1) return `${unhealthy.length} of ${all.length} sites need attention`
  return `${all.length > 1 ? `1 of ${all.length} sites` : 'The site'} needs attention: ${unhealthy[0].site.name}`
}

/**
 * This site and the relays come right after the problems.
 * @param {SiteEntry} entry
 */
const weight = ({ style, isLocal, descendants }) => style.weight + (isLocal || descendants.length ? 2 : 0)

const byName = new Intl.Collator('en', { numeric: true }).compare

/** @returns {Page} */
export function sites() {
  const headline = element('h1', { 'aria-live': 'polite' }, 'Sites')
  const outage = element('p')
  const subtitle = element('p', { class: 'soft' })
  const inProgress = element('section', { 'aria-label': 'Releases in progress', hidden: true })
  const leader = element('ul', { class: 'leader', 'aria-label': 'Leader site' })
  const followers = element('ul', { class: 'followers', 'aria-label': 'Other sites' })
  const search = searchBox('Filter by name, relay or state', () => showFollowers(pageSize))
  const rest = element('span', { role: 'status' })
  const showMore = button('Show more', () => showFollowers(maxVisible + 4 * pageSize))
  const footer = element('p', { class: 'bar rest', hidden: true }, rest, showMore)
  /** @type {SiteEntry[]} */ let others = []
  let maxVisible = pageSize
  search.node.hidden = true

  /** @param {number} limit */
  function showFollowers(limit) {
    maxVisible = limit
    const text = search.input.value.trim().toLowerCase().replace(/\*$/, '')
    const matching = others.filter(entry =>
      [entry.style.label, ...pathFrom(entry).map(({ site }) => site.name)].some(label => label.toLowerCase().includes(text)))
    const shown = inTreeOrder(matching.slice(0, maxVisible))
    const left = matching.filter(entry => !shown.includes(entry))
    list(followers, shown, entry => entry.site.id, card)
    setText(rest, left.length ? `${count(left.length, 'more site')}: ${countByHealth(left)}` : 'No follower site matches.')
    search.node.hidden = others.length <= pageSize && !search.input.value
    showMore.hidden = !left.length
    footer.hidden = !left.length && (!text || matching.length > 0)
  }

  /** @param {v1ext.HealthResponse} health */
  const show = ({ sites: reports, verdict, tables = [], releases = [] }) => {
    const known = reports.map(site =>
      ({ ...site, findings: site.findings ?? [], ageMs: site.ageMs === undefined ? undefined : Number(site.ageMs) }))
    /** @type {SiteEntry[]} */
    const all = known.map((site, index) => ({ site, style: styles[site.verdict ?? 'UNKNOWN'], isLocal: index === 0 }))
    linkRelays(all)
    all.sort((a, b) => weight(b) - weight(a) || byName(a.site.name, b.site.name))
    const leading = all.filter(entry => entry.site.leads).slice(0, 1)
    const isCutOff = hasFinding(known[0], 'LEADER_SITE_UNREACHABLE')
    setMessage(outage, isCutOff ? outageAdvice(known[0]) : '')
    setText(headline, isCutOff ? `The leader site ${leading[0]?.site.name ?? ''} is down or unreachable` : summarize(verdict, all))
    setText(subtitle, `${count(withoutDraftsAndRings(tables).length, 'table')}. Sites report every two seconds.`)
    const views = releases.map(status => ({ status, isStale: isStale(known[0], status.table) }))
    list(inProgress, views, view => view.status.table, releaseInProgress)
    inProgress.hidden = !releases.length
    list(leader, leading, entry => entry.site.id, card)
    others = all.filter(entry => entry !== leading[0])
    showFollowers(maxVisible)
  }
  const page = loader({ fetch: signal => call('regatta.v1ext.Site/Health', {}, { signal }), show, interval: 2000 },
    headline, outage, subtitle, inProgress, search.node, element('div', { class: 'map' }, leader, followers, footer),
    element('h2', {}, 'The last hour on this node'), graphs())
  return { content: [page.node] }
}
