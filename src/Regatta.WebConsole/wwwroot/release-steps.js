// The dialogs that start, approve, abort and roll back a release. Each request names what its dialog has shown, so a dialog that was
// left open cannot act on anything else.

import { call, longCall, withMessage } from './api.js'
import { changeList } from './changes.js'
import { button, checkbox, element, modal, notice, setText } from './page.js'
import { latestRelease, nextRing, releaseName } from './release-text.js'
import { messageInput } from './review.js'

/**
 * @template {'Start' | 'Approve' | 'Abort' | 'Rollback'} Step
 * @param {{ step: Step, verb?: string, title: string, question: string, changes?: ReturnType<typeof changeList> }} options
 * @param {() => UnaryMethods[`regatta.v1ext.Releases/${Step}`]['request']} request
 * @param {...Content} content
 * @returns The button that confirms the step.
 */
function confirmStep({ step, verb = step, title, question, changes }, request, ...content) {
  const takesBack = step === 'Abort' || step === 'Rollback'
  const problem = notice('bad')
  const message = messageInput(question)
  const submit = element('button', { class: takesBack ? 'danger' : 'primary' }, verb)
  async function send() {
    submit.disabled = true
    await call(`regatta.v1ext.Releases/${step}`, request(), AbortSignal.timeout(longCall.timeout),
      { ...longCall.headers, ...withMessage(message.value.trim()) })
      .then(() => dialog.close(), error => problem.show(error.message))
    submit.disabled = false
  }
  const dialog = modal(title, send, ...content, element('label', {}, `${takesBack ? 'Reason' : 'Message'} (optional)`, message),
    problem.node, element('div', { class: 'bar end' }, button('Cancel', () => dialog.close()), submit))
  dialog.classList.add('release')
  dialog.addEventListener('close', () => changes?.close())
  return submit
}

/** @param {v1ext.ReleaseStatus} status */
const reviewed = ({ table, log }) => ({ table, reviewedEvent: log.at(-1).sequence })

/** @param {v1ext.ReleaseStatus} status */
export async function confirmStart(status) {
  const changes = changeList(status.table)
  const consents = element('div')
  const override = checkbox('Release it although it violates a guard', { required: true })
  const insist = checkbox('Release it although it has failed before', { required: true })
  const submit = confirmStep({ step: 'Start', title: `Release the draft of ${status.table}`, question: 'What does it change?', changes },
    () => ({ ...reviewed(status), draftRevision: diff.draftRevision,
      overrideGuards: override.input.checked, insist: insist.input.checked }),
    element('p', {}, `All changes in the draft go to ring ${status.plan.rings.map(ring => ring.name).join(', then ')}.`),
    changes.node, consents)
  submit.disabled = true
  const diff = await changes.load({})
  consents.append(diff?.violations ? override.node : '', diff?.repeatedFailure ? insist.node : '')
  submit.disabled = !diff?.changes
}

/** @param {v1ext.ReleaseStatus} status */
export async function confirmApproval(status) {
  const { id, author, overridden = [], warnings = [] } = latestRelease(status)
  const changes = changeList(status.table)
  const submit = confirmStep({ step: 'Approve', title: `Approve release ${releaseName(status, id)}`, question: 'Why is it safe?', changes },
    () => ({ ...reviewed(status), release: id, ring: status.ring }),
    element('p', {}, `This lets the release${author ? ` by ${author}` : ''} into ring ${nextRing(status)}.`),
    ...[...overridden.map(text => `Guard overridden: ${text}`), ...warnings.map(text => `Warning: ${text}`)]
      .map(text => element('p', { class: 'notice late' }, text)),
    changes.node)
  submit.disabled = true
  // An approval needs no right to read, so it stays possible if the changes cannot be shown.
  await changes.load({ release: id })
  submit.disabled = false
}

/** @param {v1ext.ReleaseStatus} status */
export function confirmAbort(status) {
  confirmStep({ step: 'Abort', title: `Abort release ${releaseName(status, status.release)}`, question: 'What went wrong?' },
    () => ({ table: status.table, release: status.release }),
    element('p', {}, 'Every ring returns to the last completed release. Hotfixes stay, and the draft keeps its changes.'))
}

/**
 * The releases that a rollback can return to, newest first.
 * @param {v1ext.ReleaseStatus} status
 */
export const rollbackTargets = ({ releases }) => releases.filter(item => item.state === 'COMPLETED' && !item.isRolledBack).reverse()

/** @param {v1ext.ReleaseStatus} status */
export function confirmRollback(status) {
  const changes = changeList(status.table)
  const target = element('select', { required: true, onchange: () => preview(target.value) },
    ...rollbackTargets(status).map(({ id }) => element('option', { value: id }, `Release ${releaseName(status, id)}`)))
  const aborts = element('p', { class: 'notice late' })
  const now = checkbox('Reach all rings at once')
  /** @type {v1ext.ReleaseDiff} */ let diff
  const submit = confirmStep(
    { step: 'Rollback', verb: 'Roll back', title: `Roll back ${status.table}`, question: 'What went wrong?', changes },
    () => ({ ...reviewed(status), to: diff.rollbackTo, now: now.input.checked }),
    element('p', {}, 'A rollback needs no evidence or approval. Hotfixes stay, and the draft keeps its changes.'),
    element('label', {}, 'Return to', target), aborts, changes.node, now.node)

  /** @param {string} rollbackTo With '0', the server chooses. */
  async function preview(rollbackTo) {
    submit.disabled = true
    diff = await changes.load({ rollbackTo })
    if (!diff) return
    if (rollbackTo === '0') target.value = diff.rollbackTo
    const replaces = diff.changes && status.release && latestRelease(status).rollbackTo !== diff.rollbackTo
    setText(aborts, replaces ? `This also aborts release ${releaseName(status, status.release)}.` : '')
    submit.disabled = !diff.changes
  }
  preview('0')
}
