// A staged table T comes with the tables T@draft and T@RING.

/** The staged table of a draft or ring. Any other name is returned unchanged. */
export const tableOf = name => name.split('@')[0]

export const draftOf = name => `${tableOf(name)}@draft`

/** Whether this is a staged table, its draft or one of its rings. */
export const isStaged = (name, allNames) => allNames.has(tableOf(name)) && allNames.has(draftOf(name))
