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
