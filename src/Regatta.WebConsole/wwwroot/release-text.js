// How a release and its progress are put into words.

import { duration, time } from './text.js'

const redacted = '(hidden: requires the right to read the whole table)'
const maxSubject = 60

/** @param {v1ext.ReleaseStatus} status */
export const latestRelease = ({ releases, release }) => releases.find(({ id }) => id === release) ?? releases.at(-1)

/** @param {v1ext.ReleaseStatus} status */
export const nextRing = ({ plan, ring }) => plan.rings[plan.rings.findIndex(({ name }) => name === ring) + 1].name

/**
 * The first line of a release's message, shortened.
 * @param {string} [message]
 */
export function subjectOf(message = '') {
  const letters = [...message === redacted ? '' : message.trim().split('\n')[0].replace(/[\s\p{Cc}\p{Cf}]+/gu, ' ').trim()]
  return letters.slice(0, maxSubject).join('') + (letters.length > maxSubject ? '…' : '')
}

/**
 * What follows the word "release": its message, time and id. The log outlasts the list of releases.
 * @param {Pick<v1ext.ReleaseStatus, 'releases' | 'log'>} status
 * @param {Int64} id
 */
export function releaseName({ releases = [], log = [] }, id) {
  const start = log.find(entry => entry.kind === 'STARTED' && entry.release === id)
  const { message, startedMs } = releases.find(release => release.id === id) ?? { message: start?.message, startedMs: start?.timeMs }
  if (!startedMs) return id
  return subjectOf(message) ? `“${subjectOf(message)}” (${time(startedMs)}, id ${id})` : `from ${time(startedMs)} (id ${id})`
}

/**
 * @param {v1ext.ReleaseStatus} status
 * @param {v1ext.Release} release
 * @returns {[Color, string]} A color, and the end of a sentence about the release.
 */
function progress({ table, phase, ring, plan, judgement, log = [], bakeMs = '0', isApproved }, release) {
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
      return ['late', isApproved ? 'is approved, and waits for evidence.' : `needs approval to enter ring ${nextRing({ plan, ring })}.`]
    case 'RELEASE_PHASE_PAUSED': return ['late', `is paused in ring ${ring}. ${run('resume')}`]
    case 'RELEASE_PHASE_INTERRUPTED': return ['late', `was interrupted by a restore or a change of leader site. ${run('resume')}`]
  }
  const reason = log.findLast(entry => entry.kind === 'ABORTED' && entry.release === release.id)?.message
  return release.state === 'ABORTED' ? ['bad', `was aborted${reason ? `: ${reason}` : '.'}`] : ['good', 'is complete.']
}

/**
 * A sentence about the latest release.
 * @param {v1ext.ReleaseStatus} status
 */
export function releaseHeadline(status) {
  const release = latestRelease(status)
  const [color, text] = progress(status, release)
  return {
    color: status.isStuck ? 'bad' : color,
    text: `${release.rollbackTo ? 'Rollback' : 'Release'} ${releaseName(status, release.id)} ${status.isStuck ? 'is stuck: it ' : ''}`
      + text,
  }
}
