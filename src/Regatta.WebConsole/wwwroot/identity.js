// Who the user is at this node, and whether their rights have changed. Asking needs no right, and adds nothing to the audit log.

import { call } from './api.js'

/**
 * @typedef {object} Identity
 * @property {string} name
 * @property {string} problem
 * @property {string} [rightsTag]
 * @property {v1ext.AccessRule[]} [rules] Absent if the node does not say.
 * @property {number} [maxValueBytes]
 */

/** @param {v1ext.SignInInfo} info @returns {Identity} */
const identityOf = ({ name = '', problem = '', rightsTag, rights, maxValueBytes }) =>
  ({ name, problem, rightsTag, rules: rights && (rights.rules ?? []), maxValueBytes: maxValueBytes && Number(maxValueBytes) })

/** @returns {Promise<Identity | undefined>} Undefined if the node does not answer. */
export const fetchIdentity = () => call('regatta.v1ext.Access/GetSignIn').then(identityOf, /** @returns {undefined} */ () => undefined)

/**
 * Whether a page that was built for one identity may stay for the other.
 * @param {Identity} before
 * @param {Identity} after
 */
export function hasSameRights(before, after) {
  // A node of 1.0.0-rc.3 sends no tag. A proxy can alternate between versions during an upgrade.
  const hasSameRules = !before.rightsTag || !after.rightsTag || before.rightsTag === after.rightsTag
  return before.name === after.name && !before.problem === !after.problem && hasSameRules
}

/**
 * Tells the user why the page was built again.
 * @param {Identity} before
 * @param {Identity} after
 */
export function describeChange(before, after) {
  if (after.problem) return `You were signed out, and this page was cleared: ${after.problem}.`
  if (before.name === after.name) return 'Your access rules have changed, so this page was loaded again.'
  return `You are now ${after.name || 'signed out'}, so this page was loaded again.`
}
