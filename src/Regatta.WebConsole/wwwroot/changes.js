// The changes of a release, a rollback or a draft: one entry per key, which opens to show the difference.

import { call, longCall } from './api.js'
import { diffView } from './diff.js'
import { ApiError } from './errors.js'
import { loader } from './loader.js'
import { keyName } from './names.js'
import { command, element, wrappingKey } from './page.js'
import { may } from './rights.js'
import { count } from './text.js'

/** @typedef {{ release?: Int64, rollbackTo?: string }} Subject Empty for the draft. */

const maxKeys = 100
const expandedKeys = 3
const deniedMessage = 'To see the changes, you need the right to read the whole table.'

/** @param {v1ext.ValueChange} change @param {number} index */
function entry({ key, before, after }, index) {
  const action = before === undefined ? 'Created' : after === undefined ? 'Deleted' : 'Changed'
  const details = element('details', { open: index < expandedKeys },
    element('summary', {}, element('span', { class: 'grow mono' }, ...wrappingKey(keyName(atob(key)))),
      element('span', { class: 'soft small' }, action)))
  details.addEventListener('toggle', () => details.append(diffView(before && atob(before), after && atob(after))), { once: true })
  return element('li', {}, details)
}

/** @param {string} table @param {Subject} subject @param {v1ext.ReleaseDiff} diff */
function describe(table, subject, diff) {
  const { changes = [], more, violations = [], warnings = [], counts: { added = 0, changed = 0, deleted = 0 } } = diff
  const listAll = subject.release ? `log ${table} --release ${subject.release}`
    : diff.rollbackTo ? `rollback ${table} --to ${diff.rollbackTo} --dry-run` : `start ${table} --dry-run`
  return [
    ...[...violations.map(text => `Guard violated: ${text}`), ...warnings.map(text => `Warning: ${text}`)]
      .map(text => element('p', { class: 'notice late' }, text)),
    element('p', { class: 'notice late', hidden: !more },
      `${count(added, 'key')} created, ${changed} changed and ${deleted} deleted. This list has only the first ${changes.length}. `
      + 'To see all, run ', command(`regatta release ${listAll}`)),
    changes.length ? element('ol', { class: 'history' }, ...changes.map(entry)) : element('p', { class: 'empty' }, 'No changes.')]
}

/**
 * It does not poll, because comparing the draft reads the whole table.
 * @param {string} table
 * @param {Subject} subject
 * @param {{ onShow?: (diff: v1ext.ReleaseDiff) => void, onError?: (error: ApiError) => void }} listeners
 */
export function changeList(table, subject, { onShow, onError } = {}) {
  const area = element('div')

  /** @param {AbortSignal} signal */
  async function fetch(signal) {
    if (!may('read', table)) throw new ApiError({ code: 'permission_denied', message: deniedMessage })
    return call('regatta.v1ext.Releases/Diff', { table, ...subject, limit: maxKeys }, { ...longCall, signal })
  }

  /** @param {v1ext.ReleaseDiff} diff */
  function show(diff) {
    area.replaceChildren(...describe(table, subject, diff))
    onShow?.(diff)
  }

  return loader({ fetch, show, onError, explain: error => error.code === 'permission_denied' && deniedMessage }, area).node
}
