// The buttons of a staged table. Each is offered only if its step fits the release, and if the user may take it.

import { button, element } from './page.js'
import { confirmAbort, confirmApproval, confirmRollback, confirmStart, rollbackTargets } from './release-steps.js'
import { latestRelease } from './release-text.js'
import { may, mayEditIn, userName } from './rights.js'
import { linkTo } from './routes.js'
import { draftOf } from './staging.js'

/** @typedef {{ status: v1ext.ReleaseStatus, isStale: boolean }} ReleaseView */

/**
 * @typedef {object} Action
 * @property {string} text
 * @property {string} [kind]
 * @property {(review: import('./release-steps.js').Review) => void} confirm
 * @property {(view: ReleaseView) => boolean} isOffered To a user with the right `release`.
 */

/** @param {v1ext.ReleaseStatus} status */
const awaitsApproval = status => status.phase === 'RELEASE_PHASE_AWAITING_APPROVAL' && !status.isApproved

/**
 * Like the node, this takes an anonymous user or author for the same person.
 * @param {v1ext.ReleaseStatus} status
 */
export function needsOtherApprover(status) {
  const { author } = latestRelease(status)
  const mayBeAuthor = !author || !userName() || author === userName()
  return awaitsApproval(status) && !!status.plan.secondPerson && mayBeAuthor
}

// A stale site still offers to take a release back, because the node refuses a step that is out of date.
/** @type {Action[]} */
const actions = [
  { text: 'Roll back…', confirm: confirmRollback,
    isOffered: ({ status }) => may('read', status.table) && rollbackTargets(status).length > 1 },
  { text: 'Review and release', kind: 'primary', confirm: confirmStart,
    isOffered: ({ status, isStale }) => !isStale && may('read', status.table) && !status.phase },
  { text: 'Review and approve', kind: 'primary', confirm: confirmApproval,
    isOffered: ({ status, isStale }) => !isStale && awaitsApproval(status) && !needsOtherApprover(status) },
  // Aborting a rollback would bring the bad content back.
  { text: 'Abort release', kind: 'danger', confirm: confirmAbort,
    isOffered: ({ status }) => !!status.release && !latestRelease(status).rollbackTo },
]

/** @param {string} table @param {() => Promise<ReleaseView | undefined>} reload */
export function releaseActions(table, reload) {
  /** @type {ReleaseView} */ let shown

  /** @param {Action} action @param {ReleaseView} [view] */
  const isOffered = (action, view) => !!view && may('release', table) && action.isOffered(view)

  /** @param {Action} action @param {ReleaseView} [view] @param {string} [message] */
  function open(action, view, message) {
    if (!isOffered(action, view)) return
    action.confirm({ status: view.status, message, repeat: async typed => open(action, await reload(), typed) })
  }

  const buttons = actions.map(action => button(action.text, () => open(action, shown), action.kind))
  const draft = element('a', { class: 'button', href: linkTo(draftOf(table)) },
    mayEditIn(draftOf(table), '') ? 'Edit the draft' : 'View the draft')
  return {
    node: element('div', { class: 'bar' }, draft, ...buttons),

    /** @param {ReleaseView} view */
    show(view) {
      shown = view
      actions.forEach((action, index) => buttons[index].hidden = !isOffered(action, view))
    },
  }
}
