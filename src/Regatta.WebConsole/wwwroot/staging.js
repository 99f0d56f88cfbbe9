// A staged table T comes with the tables T@draft and T@RING.

/**
 * The staged table of a draft or ring. Any other name is returned unchanged.
 * @param {string} name
 */
export const tableOf = name => name.split('@')[0]

/** @param {string} name */
export const draftOf = name => `${tableOf(name)}@draft`

/**
 * Whether this is a staged table, its draft or one of its rings.
 * @param {string} name
 * @param {Set<string>} allNames
 */
export const isStaged = (name, allNames) => allNames.has(tableOf(name)) && allNames.has(draftOf(name))

/**
 * People see drafts and rings as parts of their staged table.
 * @template {{ name?: string }} T
 * @param {T[]} tables
 */
export function withoutDraftsAndRings(tables) {
  const names = new Set(tables.map(({ name }) => name))
  return tables.filter(({ name }) => name === tableOf(name) || !names.has(tableOf(name)))
}
