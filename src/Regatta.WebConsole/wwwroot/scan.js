// Reads a folder's keys and subfolders, or searches the keys below it, one request at a time.

import { encode, prefixEnd, printable } from './bytes.js'

/** @typedef {{ view: 'folder' | 'key', path: Bytes }} Entry */

/**
 * @typedef {object} Cursor A place in the keys with a prefix.
 * @property {Bytes} prefix
 * @property {Bytes} from
 * @property {boolean} [isFromSeen] The key `from` itself has been looked at. Its successor may exceed the limit on the length of keys.
 * @property {(key: Bytes) => boolean} [matches] Set for a search, which also lists the keys in subfolders.
 * @property {Cursor} [rest] The cursor that follows this one.
 */

/**
 * @typedef {object} Scan
 * @property {Entry[]} entries
 * @property {Cursor} [cursor] Absent at the end.
 * @property {number} keysSeen
 * @property {boolean} [isRunning]
 * @property {boolean} [isRestDenied] The user may read the keys that begin with the text, but not the whole folder.
 */

const pageSize = 200
const searchRequestKeys = 2000
const maxRequests = 50

/**
 * The path that a text stands for. The text may be a whole key, or start after the folder's path.
 * @param {Bytes} folder
 * @param {string} text
 */
export const typedPath = (folder, text) => encode(text).startsWith(folder) ? encode(text) : folder + encode(text)

/**
 * A search first reads the keys that begin with the text, which is quick in a table of any size. Then it scans the folder for keys that
 * contain the text.
 * @param {Bytes} folder
 * @param {string} text
 * @returns {Scan}
 */
export function newScan(folder, text) {
  const wholeFolder = { prefix: folder, from: folder }
  if (!text) return { entries: [], keysSeen: 0, cursor: wholeFolder }
  const prefix = typedPath(folder, text)
  const query = text.toLowerCase()
  /** @param {Bytes} key */
  const matchesElsewhere = key => !key.startsWith(prefix) && printable(key).toLowerCase().includes(query)
  const rest = { ...wholeFolder, matches: matchesElsewhere }
  return { entries: [], keysSeen: 0, cursor: { prefix, from: prefix, matches: () => true, rest } }
}

/**
 * A folder's list skips over the content of subfolders, so their size does not matter.
 * @param {TableClient} table
 * @param {Scan} scan
 * @param {number} maxEntries
 * @param {AbortSignal} signal
 * @returns {Promise<Scan>}
 */
async function advance(table, scan, maxEntries, signal) {
  const entries = [...scan.entries]
  const cursor = { ...scan.cursor }
  const { prefix, matches } = cursor
  let { keysSeen } = scan
  const { keys, more } = await table.keys(prefix, cursor.from, matches ? searchRequestKeys : pageSize, signal)
  for (const key of keys) {
    if (key < cursor.from || (key === cursor.from && cursor.isFromSeen)) continue
    if (entries.length === maxEntries) return { entries, keysSeen, cursor }
    const subfolder = matches ? '' : key.slice(0, key.indexOf('/', prefix.length) + 1)
    if (!matches || matches(key)) entries.push({ view: subfolder ? 'folder' : 'key', path: subfolder || key })
    cursor.from = subfolder ? prefixEnd(subfolder) : key
    cursor.isFromSeen = !subfolder
    keysSeen++
  }
  return { entries, keysSeen, cursor: more ? cursor : cursor.rest }
}

/**
 * Adds one page of entries to a scan, and yields it after each request. A search pauses after about 100,000 keys.
 * @param {TableClient} table
 * @param {Scan} scan
 * @param {() => boolean} needsMatch While this is true, a search without a match does not pause.
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<Scan>}
 */
export async function* scanPage(table, scan, needsMatch, signal) {
  const maxEntries = scan.entries.length + pageSize
  for (let request = 1; ; request++) {
    try {
      scan = await advance(table, scan, maxEntries, signal)
    } catch (error) {
      const isRestDenied = error.code === 'permission_denied' && !!scan.cursor.matches && !scan.cursor.rest
      if (!isRestDenied) throw error
      scan = { entries: scan.entries, keysSeen: scan.keysSeen, isRestDenied }
    }
    const mayGoOn = request < maxRequests || (needsMatch() && !scan.entries.length)
    const isRunning = mayGoOn && !!scan.cursor && scan.entries.length < maxEntries
    yield { ...scan, isRunning }
    if (!isRunning) return
  }
}
