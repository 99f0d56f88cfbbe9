// The dialogs that start, approve, abort and roll back a release. Each request names what its dialog has shown, so a dialog that was
// left open cannot act on anything else.

import { call, longCall, withMessage } from './api.js'
import { changeList } from './changes.js'
import { button, checkbox, element, setText } from './page.js'
import { latestRelease, nextRing, releaseName } from './release-text.js'
import { userName } from './rights.js'
import { messageInput, writeDialog } from './write.js'

/**
 * @typedef {object} Review
 * @property {v1ext.ReleaseStatus} status What the user has seen.
 * @property {string} [message] What the user has typed in an earlier review of this step.
 * @property {(message: string) => void} repeat Opens the step's dialog with the latest status.
 */

/**
 * @template {'Start' | 'Approve' | 'Abort' | 'Rollback'} Step
 * @param {Review} review
 * @param {object} options
 * @param {Step} options.step
 * @param {string} [options.verb]
 * @param {string} options.title
 * @param {string} options.question
 * @param {() => UnaryMethods[`regatta.v1ext.Releases/${Step}`]['request']} options.request
 * @param {(event: v1ext.ReleaseEvent, status: v1ext.ReleaseStatus) => boolean} options.isEffect Whether the step causes such an event.
 * @param {...Content} content
 */
function confirmStep(review, { step, verb = step, title, question, request, isEffect }, ...content) {
  const takesBack = step === 'Abort' || step === 'Rollback'
  const message = messageInput(question, review.message)
  const { table, reviewedEvent } = reviewed(review.status)

  const send = () => call(`regatta.v1ext.Releases/${step}`, request(),
    { ...longCall, headers: { ...longCall.headers, ...withMessage(message.value.trim()) } })

  /** @param {AbortSignal} signal */
  async function findResult(signal) {
    const status = await call('regatta.v1ext.Releases/Status', { table }, { signal })
    const ownEvents = status.log.filter(event => Number(event.sequence) > Number(reviewedEvent) && event.author === userName())
    if (ownEvents.some(event => isEffect(event, status))) return status
  }

  function reviewAgain() {
    dialog.node.close()
    review.repeat(message.value)
  }

  /** @param {import('./errors.js').ApiError} error */
  function onRefusal({ code }) {
    if (code !== 'aborted') return
    dialog.setReady(false)
    dialog.offer(button('Review again', reviewAgain, 'primary'))
  }

  const dialog = writeDialog({ title, verb, isDangerous: takesBack, prepare: () => ({ send, findResult }), onRefusal },
    ...content, element('label', {}, `${takesBack ? 'Reason' : 'Message'} (optional)`, message))
  dialog.node.classList.add('release')
  return dialog
}

/** @param {v1ext.ReleaseStatus} status */
const reviewed = ({ table, log }) => ({ table, reviewedEvent: log.at(-1).sequence })

/** @param {Review} review */
export function confirmStart(review) {
  const { status } = review
  const consents = element('div')
  const override = checkbox('Release it although it violates a guard', { required: true })
  const insist = checkbox('Release it although it has failed before', { required: true })
  /** @type {v1ext.ReleaseDiff} */ let diff

  /** @param {v1ext.ReleaseDiff} shown */
  function onShow(shown) {
    diff = shown
    override.input.checked = insist.input.checked = false
    consents.replaceChildren(...diff.violations ? [override.node] : [], ...diff.repeatedFailure ? [insist.node] : [])
    dialog.setReady(!!diff.changes)
  }

  const dialog = confirmStep(review, {
    step: 'Start',
    title: `Release the draft of ${status.table}`,
    question: 'What does it change?',
    request: () =>
      ({ ...reviewed(status), draftRevision: diff.draftRevision, overrideGuards: override.input.checked, insist: insist.input.checked }),
    isEffect: (event, { releases }) =>
      event.kind === 'STARTED' && releases.some(({ id, draftRevision }) => id === event.release && draftRevision === diff.draftRevision),
  },
  element('p', {}, `All changes in the draft go to ring ${status.plan.rings.map(ring => ring.name).join(', then ')}.`),
  changeList(status.table, {}, { onShow, onError: () => dialog.setReady(false) }), consents)
  dialog.setReady(false)
}

/** @param {Review} review */
export function confirmApproval(review) {
  const { status } = review
  const { id, author, overridden = [], warnings = [] } = latestRelease(status)
  const remarks = [...overridden.map(text => `Guard overridden: ${text}`), ...warnings.map(text => `Warning: ${text}`)]
  // An approval needs no right to read. Everybody else approves only what they have seen.
  const changes = changeList(status.table, { release: id },
    { onShow: () => dialog.setReady(true), onError: error => dialog.setReady(error.code === 'permission_denied') })
  const dialog = confirmStep(review, {
    step: 'Approve',
    title: `Approve release ${releaseName(status, id)}`,
    question: 'Why is it safe?',
    request: () => ({ ...reviewed(status), release: id, ring: status.ring }),
    isEffect: event => event.kind === 'APPROVED' && event.release === id,
  },
  element('p', {}, `This lets the release${author ? ` by ${author}` : ''} into ring ${nextRing(status)}.`),
  ...remarks.map(text => element('p', { class: 'notice late' }, text)), changes)
  dialog.setReady(false)
}

/** @param {Review} review */
export function confirmAbort(review) {
  const { status } = review
  confirmStep(review, {
    step: 'Abort',
    title: `Abort release ${releaseName(status, status.release)}`,
    question: 'What went wrong?',
    request: () => ({ table: status.table, release: status.release }),
    isEffect: event => event.kind === 'ABORTED' && event.release === status.release,
  },
  element('p', {}, 'Every ring returns to the last completed release. Hotfixes stay, and the draft keeps its changes.'))
}

/**
 * The releases that a rollback can return to, newest first.
 * @param {v1ext.ReleaseStatus} status
 */
export const rollbackTargets = ({ releases }) => releases.filter(item => item.state === 'COMPLETED' && !item.isRolledBack).reverse()

/** @param {Review} review */
export function confirmRollback(review) {
  const { status } = review
  const target = element('select', { required: true, onchange: () => preview(target.value) },
    ...rollbackTargets(status).map(({ id }) => element('option', { value: id }, `Release ${releaseName(status, id)}`)))
  const aborts = element('p', { class: 'notice late' })
  const changes = element('div')
  const now = checkbox('Reach all rings at once')
  /** @type {v1ext.ReleaseDiff} */ let diff

  /** @param {v1ext.ReleaseDiff} shown */
  function onShow(shown) {
    diff = shown
    target.value = diff.rollbackTo
    const replaces = diff.changes && status.release && latestRelease(status).rollbackTo !== diff.rollbackTo
    setText(aborts, replaces ? `This also aborts release ${releaseName(status, status.release)}.` : '')
    dialog.setReady(!!diff.changes)
  }

  /** @param {string} rollbackTo With '0', the server chooses. */
  function preview(rollbackTo) {
    dialog.setReady(false)
    changes.replaceChildren(changeList(status.table, { rollbackTo }, { onShow, onError: () => dialog.setReady(false) }))
  }

  const dialog = confirmStep(review, {
    step: 'Rollback',
    verb: 'Roll back',
    title: `Roll back ${status.table}`,
    question: 'What went wrong?',
    request: () => ({ ...reviewed(status), to: diff.rollbackTo, now: now.input.checked }),
    isEffect: event => event.kind === 'STARTED' && event.rollbackTo === diff.rollbackTo,
  },
  element('p', {}, 'A rollback needs no evidence or approval. Hotfixes stay, and the draft keeps its changes.'),
  element('label', {}, 'Return to', target), aborts, changes, now.node)
  preview('0')
}
