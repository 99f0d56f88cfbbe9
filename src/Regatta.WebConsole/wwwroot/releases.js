// The releases of a staged table: rings, evidence, changes, the log, and a button to abort.

import { call, withMessage } from './api.js'
import { changeList } from './changes.js'
import { badge, button, element, list, modal, notice, section, setText, table } from './page.js'
import { messageInput } from './review.js'
import { linkTo } from './routes.js'
import { draftOf } from './staging.js'
import { duration, time } from './text.js'

/** @param {string} name */
const capitalize = name => name[0] + name.slice(1).toLowerCase()

/**
 * @param {v1ext.ReleaseStatus} status
 * @param {v1ext.Release} release
 * @returns {[Color, string]} A color, and the end of a sentence about the release.
 */
function progress({ table, phase, ring, plan, judgement, log, bakeMs = '0', isApproved }, release) {
  const at = plan.rings.findIndex(planned => planned.name === ring)
  /** @param {string} verb */
  const run = verb => `To continue, run: regatta release ${verb} ${table}`
  if (ring && judgement?.isHeld) return ['late', `is held in ring ${ring}. ${run(release.rollbackTo ? 'rollback --now' : 'resume')}`]
  switch (phase) {
    case 'RELEASE_PHASE_BAKING': {
      if (judgement?.verdict !== 'RELEASE_VERDICT_PASS') return ['late', `is in ring ${ring}, waiting for evidence.`]
      const left = Number(bakeMs) - Math.max(0, Date.now() - Number(judgement.sinceMs))
      return ['good', `is baking in ring ${ring}, ${duration(Math.max(0, left))} left.`]
    }
    case 'RELEASE_PHASE_AWAITING_APPROVAL':
      return ['late', isApproved ? 'is approved, and waits for evidence.'
        : `needs approval to enter ring ${plan.rings[at + 1].name}. ${run('approve')}`]
    case 'RELEASE_PHASE_PAUSED': return ['late', `is paused in ring ${ring}. ${run('resume')}`]
    case 'RELEASE_PHASE_INTERRUPTED': return ['late', `was interrupted by a restore or a change of leader site. ${run('resume')}`]
  }
  const reason = log.findLast(entry => entry.kind === 'ABORTED' && entry.release === release.id)?.message
  return release.state === 'ABORTED' ? ['bad', `was aborted${reason ? `: ${reason}` : '.'}`] : ['good', 'is complete.']
}

/** @param {v1ext.RingSite} site */
const siteBadge = ({ name, release, isCurrent, isSilent }) =>
  isSilent ? badge('bad', `${name}: not reporting${release ? `, last had release ${release}` : ''}`)
  : isCurrent ? badge('good', name) : badge('late', `${name}: pending`)

const maxBadges = 12

/**
 * Of a large ring, only the sites that hold it up.
 * @param {v1ext.RingSite[]} sites
 */
function siteBadges(sites) {
  if (sites.length <= maxBadges) return sites.map(siteBadge)
  const late = sites.filter(site => site.isSilent || !site.isCurrent)
  return [`${sites.length - late.length} of ${sites.length} sites have it.`, ...late.slice(0, maxBadges).map(siteBadge)]
}

/** @param {Omit<v1ext.RingPlan, 'sites'> & v1ext.RingStatus & { isNew: boolean, isJudged: boolean }} ring */
const ringCard = ({ name, release, isNew, isJudged, bakeMs, approve, sites = [] }) =>
  element('li', { class: 'card', 'aria-current': isJudged && 'step' },
    element('div', { class: 'bar apart' }, element('h3', {}, name), `${isNew ? 'New' : 'Stable'} release ${release}`),
    element('p', { class: 'soft small' }, bakeMs ? `Bakes for ${duration(Number(bakeMs))}` : 'No bake time',
      approve ? ' · needs approval' : ''),
    element('div', { class: 'bar' }, ...siteBadges(sites), sites.length ? '' : 'No sites have reported.'))

/** @type {Partial<Record<v1ext.ReleaseVerdict, [Color, string]>>} */
const verdicts = { RELEASE_VERDICT_PASS: ['good', 'Pass'], RELEASE_VERDICT_FAIL: ['bad', 'Fail'] }

// Without a field, the value is the first of its enum.
/** @param {v1ext.Evidence} evidence */
const evidenceRow = ({ kind = 'SITES', ring = '', verdict, isPending, detail = '' }) =>
  [capitalize(kind), ring, isPending ? badge('late', 'Pending') : badge(...verdicts[verdict] ?? ['late', 'Unknown']), detail]

/** @param {v1ext.ReleaseEvent} event */
const logRow = ({ kind = 'PLANNED', timeMs, release, ring = '', author = '(automatic)', message = '' }) =>
  [capitalize(kind), release ?? '', ring, time(timeMs), author, message]

/**
 * Names the release, so that a dialog that was left open cannot abort the next one.
 * @param {string} table
 * @param {Int64} release
 */
function confirmAbort(table, release) {
  const problem = notice('bad')
  const reason = messageInput('What went wrong?')
  const submit = element('button', { class: 'danger' }, 'Abort')
  async function abort() {
    submit.disabled = true
    await call('regatta.v1ext.Releases/Abort', { table, release }, AbortSignal.timeout(30_000), withMessage(reason.value.trim()))
      .then(() => dialog.close(), error => problem.show(error.message))
    submit.disabled = false
  }
  const dialog = modal(`Abort release ${release}`, abort, problem.node,
    element('p', {}, 'Every ring returns to the last completed release. Hotfixes stay, and the draft keeps its changes.'),
    element('label', {}, 'Reason (optional)', reason),
    element('div', { class: 'bar end' }, button('Cancel', () => dialog.close()), submit))
}

/** @param {string} name @returns {Page} */
export function releases(name) {
  const metadata = element('p', { class: 'soft' })
  const summary = element('p')
  const overridden = notice('late')
  const abort = element('button', { class: 'danger', hidden: true, onclick: () => confirmAbort(name, latest) }, 'Abort release')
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
    changes.load(index === 0 ? latest : undefined)
  }

  /** @param {AbortSignal} signal */
  async function refresh(signal) {
    const status = await call('regatta.v1ext.Releases/Status', { table: name }, signal)
    const release = status.releases.find(candidate => candidate.id === status.release) ?? status.releases.at(-1)
    const [color, text] = progress(status, release)
    summary.className = `notice ${status.isStuck ? 'bad' : color}`
    setText(summary, `Release ${release.id} ${status.isStuck ? 'is stuck: it ' : ''}${text}`)
    setText(metadata, [release.message, release.author, time(release.startedMs)].filter(Boolean).join(' · '))
    overridden.show(release.overridden && `Guards were overridden: ${release.overridden.join('; ')}`)
    // Aborting a rollback would bring the bad content back.
    abort.hidden = !status.release || !!release.rollbackTo
    evidenceSection.hidden = !status.judgement?.evidence

    // An item's content is its key, so it is redrawn only when it changes.
    /** @param {unknown} item */
    const content = item => JSON.stringify(item)
    const cards = status.rings.map((ring, at) =>
      ({ ...status.plan.rings[at], ...ring, sites: ring.sites,
        isNew: ring.release !== status.stable, isJudged: ring.name === status.ring }))
    list(rings, cards, content, ring => ({ node: ringCard(ring), update() {} }))
    evidence.show(status.judgement?.evidence ?? [], content, evidenceRow)
    log.show(status.log.toReversed(), content, logRow)
    if (latest !== release.id) {
      latest = release.id
      select(0)
    }
  }

  return {
    content: [
      element('div', { class: 'title bar' },
        element('div', {}, element('h1', {}, 'Releases of ', element('a', { href: linkTo(name) }, name)), metadata),
        element('div', { class: 'bar' }, element('a', { class: 'button', href: linkTo(draftOf(name)) }, 'Edit the draft'), abort)),
      summary, overridden.node, section('Rings', rings), evidenceSection,
      section('Changes', element('div', { class: 'card pane release' }, element('div', { class: 'tabs' }, ...tabs), changes.node)),
      section('Log', log.node)],
    refresh,
    interval: 1000,
    close: changes.close,
  }
}
