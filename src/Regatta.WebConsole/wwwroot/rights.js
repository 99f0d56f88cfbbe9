// What the user may do, so that pages offer only that. The node decides each call; this mirrors its AccessRule.cs.
// If the node has not said what the user may do, everything is offered.

import { tableOf } from './staging.js'

/** @typedef {'read' | 'write' | 'release' | 'admin'} Right */

/** @type {import('./identity.js').Identity} */ let user

/** @param {import('./identity.js').Identity} identity */
export function useIdentity(identity) {
  user = identity
}

/** Empty for an anonymous user. */
export const userName = () => user?.name ?? ''

/** Undefined if the node has not said. */
export const maxValueBytes = () => user?.maxValueBytes

/** @param {(rule: v1ext.AccessRule) => boolean} matches */
const hasRule = matches => !user?.rules || user.rules.some(matches)

/** @param {v1ext.AccessRule} rule @param {Right} right @param {string} table */
function grants(rule, right, table) {
  if (!rule[right] && !rule.admin) return false
  if (rule.tables.endsWith('*')) return table.startsWith(rule.tables.slice(0, -1))
  return rule.tables === table || rule.tables === tableOf(table)
}

/** @param {v1ext.AccessRule} rule */
const prefixOf = rule => atob(rule.prefix ?? '')

/**
 * @param {Right} right
 * @param {string} table With '*', all tables.
 * @param {Bytes} [key] By default, all keys.
 */
export const may = (right, table, key = '') => hasRule(rule => grants(rule, right, table) && key.startsWith(prefixOf(rule)))

/**
 * A save compares the key first, so it also needs the right to read.
 * @param {string} table
 * @param {Bytes} key
 */
export const mayEdit = (table, key) => may('read', table, key) && may('write', table, key)

/**
 * Whether the user may edit any key in this folder.
 * @param {string} table
 * @param {Bytes} folder
 */
export const mayEditIn = (table, folder) =>
  mayEdit(table, folder) || hasRule(rule => prefixOf(rule).startsWith(folder) && mayEdit(table, prefixOf(rule)))

export const mayCreateTables = () => hasRule(rule => rule.admin)
