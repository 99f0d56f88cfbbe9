// The rings of a staged table, with the release and the sites of each.

import { badge, element, list } from './page.js'
import { releaseName } from './release-text.js'
import { count, duration } from './text.js'

/** @typedef {Omit<v1ext.RingPlan, 'sites'> & v1ext.RingStatus & { isNew: boolean, isJudged: boolean, isStale: boolean }} Ring */

const maxBadges = 12

/** @param {v1ext.RingSite} site @param {v1ext.ReleaseStatus} status */
function siteBadge({ name, release, isCurrent, isSilent }, status) {
  if (isSilent) return badge('bad', `${name}: not reporting${release ? `, last had release ${releaseName(status, release)}` : ''}`)
  return isCurrent ? badge('good', name) : badge('late', `${name}: pending`)
}

/**
 * Of a large ring, only the sites that hold it up. A stale site knows neither what the sites should have, nor whether they report.
 * @param {Ring} ring
 * @param {v1ext.ReleaseStatus} status
 */
function siteBadges({ sites = [], isStale }, status) {
  if (isStale) return sites.length > maxBadges ? [`${count(sites.length, 'site')}: unknown`] : sites.map(unknownSiteBadge)
  if (!sites.length) return ['No sites have reported.']
  if (sites.length <= maxBadges) return sites.map(site => siteBadge(site, status))
  const late = sites.filter(site => site.isSilent || !site.isCurrent)
  return [`${sites.length - late.length} of ${sites.length} sites have it.`,
    ...late.slice(0, maxBadges).map(site => siteBadge(site, status))]
}

/** @param {v1ext.RingSite} site */
const unknownSiteBadge = ({ name }) => badge('soft', `${name}: unknown`)

/** @param {Ring} ring @param {v1ext.ReleaseStatus} status */
function ringCard(ring, status) {
  const { name, release, isNew, isJudged, isStale, bakeMs, approve } = ring
  const kind = isStale ? 'Last known' : isNew ? 'New' : 'Stable'
  return element('li', { class: 'card', 'aria-current': isJudged && !isStale && 'step' },
    element('h3', {}, name), element('div', {}, `${kind} release ${releaseName(status, release)}`),
    element('p', { class: 'soft small' }, bakeMs ? `Bakes for ${duration(Number(bakeMs))}` : 'No bake time',
      approve ? ' · entered only after approval' : ''),
    element('div', { class: 'bar' }, ...siteBadges(ring, status)))
}

export function ringList() {
  const node = element('ol', { class: 'rings', 'aria-label': 'Rings' })

  /** @param {import('./release-actions.js').ReleaseView} view */
  function show({ status, isStale }) {
    const rings = status.rings.map((ring, at) => ({
      ...status.plan.rings[at], ...ring, sites: ring.sites, isStale,
      isNew: ring.release !== status.stable, isJudged: ring.name === status.ring,
    }))
    // A ring's content is its key, so it is redrawn only when it changes.
    list(node, rings, ring => JSON.stringify(ring), ring => ({ node: ringCard(ring, status), update() {} }))
  }

  return { node, show }
}
