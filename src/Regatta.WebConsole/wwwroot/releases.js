// The releases of a staged table: rings, evidence, changes, the log, and buttons for the next steps.

import { call } from './api.js'
import { changeList } from './changes.js'
import { badge, button, element, list, notice, section, setText, table } from './page.js'
import { confirmAbort, confirmApproval, confirmRollback, confirmStart, rollbackTargets } from './release-steps.js'
import { latestRelease, releaseHeadline, releaseName, subjectOf } from './release-text.js'
import { linkTo } from './routes.js'
import { draftOf } from './staging.js'
import { duration, time } from './text.js'

/** @param {string} name */
const capitalize = name => name[0] + name.slice(1).toLowerCase()

/** @param {v1ext.RingSite} site @param {v1ext.ReleaseStatus} status */
const siteBadge = ({ name, release, isCurrent, isSilent }, status) =>
  isSilent ? badge('bad', `${name}: not reporting${release ? `, last had release ${releaseName(status, release)}` : ''}`)
  : isCurrent ? badge('good', name) : badge('late', `${name}: pending`)

const maxBadges = 12

/**
 * Of a large ring, only the sites that hold it up.
 * @param {v1ext.RingSite[]} sites
 * @param {v1ext.ReleaseStatus} status
 */
function siteBadges(sites, status) {
  if (sites.length <= maxBadges) return sites.map(site => siteBadge(site, status))
  const late = sites.filter(site => site.isSilent || !site.isCurrent)
  return [`${sites.length - late.length} of ${sites.length} sites have it.`,
    ...late.slice(0, maxBadges).map(site => siteBadge(site, status))]
}

/**
 * @param {Omit<v1ext.RingPlan, 'sites'> & v1ext.RingStatus & { isNew: boolean, isJudged: boolean }} ring
 * @param {v1ext.ReleaseStatus} status
 */
const ringCard = ({ name, release, isNew, isJudged, bakeMs, approve, sites = [] }, status) =>
  element('li', { class: 'card', 'aria-current': isJudged && 'step' },
    element('h3', {}, name), element('div', {}, `${isNew ? 'New' : 'Stable'} release ${releaseName(status, release)}`),
    element('p', { class: 'soft small' }, bakeMs ? `Bakes for ${duration(Number(bakeMs))}` : 'No bake time',
      approve ? ' · needs approval' : ''),
    element('div', { class: 'bar' }, ...siteBadges(sites, status), sites.length ? '' : 'No sites have reported.'))

/** @type {Partial<Record<v1ext.ReleaseVerdict, [Color, string]>>} */
const verdicts = { RELEASE_VERDICT_PASS: ['good', 'Pass'], RELEASE_VERDICT_FAIL: ['bad', 'Fail'] }

// Without a field, the value is the first of its enum.
/** @param {v1ext.Evidence} evidence */
const evidenceRow = ({ kind = 'SITES', ring = '', verdict, isPending, detail = '' }) =>
  [capitalize(kind), ring, isPending ? badge('late', 'Pending') : badge(...verdicts[verdict] ?? ['late', 'Unknown']), detail]

/** @param {v1ext.ReleaseEvent} event @param {v1ext.ReleaseStatus} status */
const logRow = ({ kind = 'PLANNED', timeMs, release, ring = '', author = '(automatic)', message = '' }, status) =>
  [capitalize(kind), release ? releaseName(status, release) : '', ring, time(timeMs), author, message]

/** @param {string} name @returns {Page} */
export function releases(name) {
  const metadata = element('p', { class: 'soft' })
  const summary = element('p')
  const overridden = notice('late')
  /** @type {v1ext.ReleaseStatus} */ let status
  /** @param {string} text @param {(shown: v1ext.ReleaseStatus) => void} confirm @param {string} [kind] */
  const action = (text, confirm, kind) => element('button', { class: kind, hidden: true, onclick: () => confirm(status) }, text)
  const start = action('Review and release', confirmStart, 'primary')
  const approve = action('Review and approve', confirmApproval, 'primary')
  const rollBack = action('Roll back…', confirmRollback)
  const abort = action('Abort release', confirmAbort, 'danger')
  const rings = element('ol', { class: 'rings', 'aria-label': 'Rings' })
  const evidence = table('Evidence', [['Source'], ['Ring', 'wide'], ['Verdict'], ['Detail']], 'release')
  const evidenceSection = section('Evidence', evidence.node)
  const log = table('Log', [['Event'], ['Release'], ['Ring', 'wide'], ['Time', 'wide'], ['Author', 'wide'], ['Message']], 'release')
  const changes = changeList(name)
  const tabs = [button('This release', () => select(0)), button('Draft', () => select(1))]
  /** @type {Int64} */ let latest

  // Not polled: comparing the draft reads the whole table.
  /** @param {number} index */
  function select(index) {
    tabs.forEach((tab, at) => tab.setAttribute('aria-pressed', String(at === index)))
    changes.load(index === 0 ? { release: latest } : {})
  }

  /** @param {AbortSignal} signal */
  async function refresh(signal) {
    status = await call('regatta.v1ext.Releases/Status', { table: name }, signal)
    const release = latestRelease(status)
    const { color, text } = releaseHeadline(status)
    summary.className = `notice ${color}`
    setText(summary, text)
    setText(metadata, [
      release.message !== subjectOf(release.message) && release.message, release.author && `Started by ${release.author}`,
      release.rollbackTo && `Returns to release ${releaseName(status, release.rollbackTo)}`,
    ].filter(Boolean).join(' · '))
    overridden.show(release.overridden && `Guards were overridden: ${release.overridden.join('; ')}`)
    start.hidden = !!status.phase
    approve.hidden = status.phase !== 'RELEASE_PHASE_AWAITING_APPROVAL' || !!status.isApproved
    rollBack.hidden = rollbackTargets(status).length < 2
    // Aborting a rollback would bring the bad content back.
    abort.hidden = !status.release || !!release.rollbackTo
    evidenceSection.hidden = !status.judgement?.evidence

    // An item's content is its key, so it is redrawn only when it changes.
    /** @param {unknown} item */
    const content = item => JSON.stringify(item)
    const cards = status.rings.map((ring, at) =>
      ({ ...status.plan.rings[at], ...ring, sites: ring.sites,
        isNew: ring.release !== status.stable, isJudged: ring.name === status.ring }))
    list(rings, cards, content, ring => ({ node: ringCard(ring, status), update() {} }))
    evidence.show(status.judgement?.evidence ?? [], content, evidenceRow)
    log.show(status.log.toReversed(), content, event => logRow(event, status))
    if (latest !== release.id) {
      latest = release.id
      select(0)
    }
  }

  return {
    content: [
      element('div', { class: 'title bar' },
        element('div', {}, element('h1', {}, 'Releases of ', element('a', { href: linkTo(name) }, name)), metadata),
        element('div', { class: 'bar' }, element('a', { class: 'button', href: linkTo(draftOf(name)) }, 'Edit the draft'),
          rollBack, start, approve, abort)),
      summary, overridden.node, section('Rings', rings), evidenceSection,
      section('Changes', element('div', { class: 'card pane release' }, element('div', { class: 'tabs' }, ...tabs), changes.node)),
      section('Log', log.node)],
    refresh,
    interval: 1000,
    close: changes.close,
  }
}
