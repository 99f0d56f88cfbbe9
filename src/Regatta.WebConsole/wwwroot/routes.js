// The console's addresses: #/, #/SECTION, #/releases/TABLE, #/log/TABLE/prefix/PATH, and #/tables/TABLE/VIEW/PATH,
// where VIEW is folder, key or new.

import { encode, hex, printable } from './bytes.js'

// Not encodeURIComponent: a key need not be UTF-8.
/** @param {Bytes} bytes */
const escaped = bytes => bytes.replace(/[^\w./~-]/g, byte => `%${hex(byte).toUpperCase()}`)
/** @param {string} text */
const unescaped = text => encode(text).replace(/%([\da-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16)))

/** @param {string} table @param {'folder' | 'key' | 'new'} [view] @param {Bytes} [path] */
export const linkTo = (table, view, path) => `#/tables/${encodeURIComponent(table)}${view ? `/${view}/${escaped(path)}` : ''}`

/** @param {string} table */
export const linkToReleases = table => `#/releases/${encodeURIComponent(table)}`

/** @param {string} table @param {Bytes} prefix */
export const linkToLog = (table, prefix) => `#/log/${encodeURIComponent(table)}${prefix ? `/prefix/${escaped(prefix)}` : ''}`

export function currentRoute() {
  const [section, table = '', view, ...path] = location.hash.slice(2).split('/')
  return { section, table: printable(unescaped(table)), view, path: unescaped(path.join('/')) }
}
