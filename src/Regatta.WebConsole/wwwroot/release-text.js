// How a release and its progress are put into words.

import { keyName } from './names.js'
import { command, element } from './page.js'
import { count, duration, time } from './text.js'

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
 * @returns {[Color, string, string?]} A color, the end of a sentence about the release, and the command that continues it.
 */
function progress({ table, phase, ring, plan, judgement, log = [], bakeMs = '0', isApproved }, release) {
  /** @param {string} verb */
  const run = verb => `regatta release ${verb} ${table}`
  if (ring && judgement?.isHeld) return ['late', `is held in ring ${ring}.`, run(release.rollbackTo ? 'rollback --now' : 'resume')]
  switch (phase) {
    case 'RELEASE_PHASE_BAKING': {
      if (judgement?.verdict !== 'RELEASE_VERDICT_PASS') return ['late', `is in ring ${ring}, waiting for evidence.`]
      const left = Number(bakeMs) - Math.max(0, Date.now() - Number(judgement.sinceMs))
      return ['good', `is baking in ring ${ring}, ${duration(Math.max(0, left))} left.`]
    }
    case 'RELEASE_PHASE_AWAITING_APPROVAL':
      return ['late', isApproved ? 'is approved, and waits for evidence.' : `needs approval to enter ring ${nextRing({ plan, ring })}.`]
    case 'RELEASE_PHASE_PAUSED': return ['late', `is paused in ring ${ring}.`, run('resume')]
    case 'RELEASE_PHASE_INTERRUPTED': return ['late', 'was interrupted by a restore or a change of leader site.', run('resume')]
  }
  const reason = log.findLast(entry => entry.kind === 'ABORTED' && entry.release === release.id)?.message
  return release.state === 'ABORTED' ? ['bad', `was aborted${reason ? `: ${reason}` : '.'}`] : ['good', 'is complete.']
}

/**
 * @param {v1ext.ReleaseStatus} status
 * @param {boolean} isStale
 * @returns {{ color: Color, text: string, next?: string }}
 */
function describeLatest(status, isStale) {
  const release = latestRelease(status)
  const subject = `${release.rollbackTo ? 'Rollback' : 'Release'} ${releaseName(status, release.id)}`
  if (isStale) return { color: 'soft', text: `${subject} is the last that this site knows. For its state, ask an up-to-date site.` }
  const [color, text, next] = progress(status, release)
  return status.isStuck ? { color: 'bad', text: `${subject} is stuck: it ${text}`, next } : { color, text: `${subject} ${text}`, next }
}

/**
 * A sentence about the latest release.
 * @param {...Content} lead What comes before it.
 */
export function releaseHeadline(...lead) {
  let sentence = element('span')
  const node = element('p', {}, ...lead, sentence)

  /** @param {v1ext.ReleaseStatus} status @param {boolean} isStale */
  function show(status, isStale) {
    const { color, text, next } = describeLatest(status, isStale)
    const updated = element('span', {}, text, ...next ? [' To continue, run: ', command(next)] : [])
    node.className = `notice ${color}`
    if (updated.isEqualNode(sentence)) return
    sentence.replaceWith(updated)
    sentence = updated
  }

  return { node, show }
}

/** @param {v1ext.ReleaseEvent} event */
export const isHotfixEvent = ({ kind }) => kind === 'HOTFIXED' || kind === 'LIFTED'

/**
 * Empty if the user may not read the keys, or the node has not recorded them.
 * @param {v1ext.ReleaseEvent} event
 */
export function hotfixKeys({ keys = [], moreKeys }) {
  const rest = moreKeys ? [count(moreKeys, keys.length ? 'more key' : 'key')] : []
  return [...keys.map(key => keyName(atob(key))), ...rest].join(', ')
}
