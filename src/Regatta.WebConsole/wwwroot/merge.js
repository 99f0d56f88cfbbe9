// Merges two edits of a text by lines.

/**
 * The one range of lines, from `start` up to `end`, that covers all of an edit.
 * @param {string[]} before
 * @param {string[]} after
 */
function changedRange(before, after) {
  const shorter = Math.min(before.length, after.length)
  let start = 0
  while (start < shorter && before[start] === after[start]) start++
  let tail = 0
  while (start + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail++
  return { start, end: before.length - tail, lines: after.slice(start, after.length - tail) }
}

/**
 * @param {Bytes} base
 * @param {Bytes} mine
 * @param {Bytes} theirs
 * @returns {Bytes | undefined} Undefined unless one edit ends before the other begins.
 */
export function merge(base, mine, theirs) {
  if (theirs === base) return mine
  if (mine === base) return theirs
  const lines = base.split('\n')
  const [first, second] = [mine, theirs].map(edited => changedRange(lines, edited.split('\n'))).sort((a, b) => a.start - b.start)
  if (first.start === second.start || first.end > second.start) return
  return [lines.slice(0, first.start), first.lines, lines.slice(first.end, second.start), second.lines, lines.slice(second.end)]
    .flat().join('\n')
}
