// The API's errors: what they say about a write, and their wording for people.

import { count, sentence, size } from './text.js'

/** With these codes the node has refused the call, unless it says otherwise. See docs/reference/api-errors.md. */
const refusalCodes = [
  'invalid_argument', 'failed_precondition', 'not_found', 'already_exists', 'out_of_range', 'aborted', 'unauthenticated',
  'permission_denied', 'unimplemented', 'resource_exhausted',
]

export class ApiError extends Error {
  /**
   * @param {{ code: string, message: string, details?: { debug?: { reason: string, metadata?: Record<string, string> } }[] }} error
   * @param {string} [outcome] 'applied' or 'not-applied', if the node has said whether a write took effect.
   */
  constructor({ code, message, details }, outcome) {
    const { reason, metadata } = details?.[0]?.debug ?? {}
    super(describe(message, reason, metadata))
    this.code = code
    this.reason = reason
    this.outcome = outcome ?? (refusalCodes.includes(code) ? 'not-applied' : 'unknown')
  }
}

export const noAnswer = () =>
  new ApiError({ code: 'unavailable', message: 'This node is not responding. If that lasts, open the console of another node.' })

/** @param {ApiError} [error] */
export const isAccessError = error => error?.code === 'unauthenticated' || error?.code === 'permission_denied'

/** @param {string} subject @param {number} bytes @param {string} part @param {number} limit */
export const tooLarge = (subject, bytes, part, limit) =>
  `${subject} is too large: it has ${count(bytes, 'byte')}, and a ${part} can have at most ${count(limit, 'byte')} (${size(limit)}).`

/** @param {string} message @param {string} [reason] @param {Record<string, string>} [metadata] */
function describe(message, reason, { part, bytes, limit } = {}) {
  const isSizeKnown = reason === 'TOO_LARGE' && (part === 'key' || part === 'value')
  if (isSizeKnown) return tooLarge(`The ${part}`, Number(bytes), part, Number(limit))
  if (reason === 'REQUEST_TOO_LARGE' || message.startsWith('Request body too large')) return 'The value is too large for this node.'
  // As in Go Regatta, each site that forwards an error adds this prefix.
  return sentence(message.replace(/^(leader error: )+/, ''))
}
