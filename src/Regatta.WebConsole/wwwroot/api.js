// Calls of the node's API, by the Connect protocol with JSON. Numbers of 64 bits are strings there, and bytes are in base64.

import { ApiError, noAnswer } from './errors.js'
import { currentToken } from './session.js'

/** @typedef {{ signal?: AbortSignal, timeout?: number, headers?: Record<string, string> }} CallOptions The timeout is in milliseconds. */

const defaultTimeout = 10_000

/**
 * The headers that describe a write, like a commit message.
 * @param {string} text
 */
export const withMessage = text => text ? { 'regatta-message': encodeURIComponent(text) } : {}

/** For calls that read a whole table. The node gives up first, because it knows whether anything was changed. */
export const longCall = { headers: { 'connect-timeout-ms': '60000' }, timeout: 65_000 }

/**
 * @template {keyof UnaryMethods} Method
 * @param {Method} method
 * @param {UnaryMethods[Method]['request']} request
 * @param {CallOptions} options
 * @returns {Promise<UnaryMethods[Method]['response']>}
 */
export async function call(method, request = {}, options = {}) {
  const reply = await post(method, 'application/json', JSON.stringify(request), options)
  return reply.json().catch(failWithNoAnswer)
}

/**
 * The messages of a stream that has one request.
 * @template {keyof StreamMethods} Method
 * @param {Method} method
 * @param {StreamMethods[Method]['request']} request
 * @param {CallOptions} options
 * @returns {AsyncGenerator<StreamMethods[Method]['response']>}
 */
export async function* stream(method, request, options) {
  const json = new TextEncoder().encode(JSON.stringify(request))
  const frame = new Uint8Array(5 + json.length)
  new DataView(frame.buffer).setUint32(1, json.length)
  frame.set(json, 5)
  const reply = await post(method, 'application/connect+json', frame, options)
  let rest = new Uint8Array()
  for (const reader = reply.body.getReader(); ;) {
    const { value, done } = await reader.read().catch(failWithNoAnswer)
    if (done) throw noAnswer()
    rest = concat(rest, value)
    for (let length; rest.length >= 5 && rest.length >= 5 + (length = new DataView(rest.buffer, rest.byteOffset).getUint32(1));
      rest = rest.subarray(5 + length)) {
      const message = JSON.parse(new TextDecoder().decode(rest.subarray(5, 5 + length)))
      if (rest[0] === 0) yield message
      else if (message.error) throw new ApiError(message.error)
      else return
    }
  }
}

/**
 * Returns only a successful reply.
 * @param {string} method
 * @param {string} type
 * @param {BodyInit} body
 * @param {CallOptions} options
 */
async function post(method, type, body, { signal, timeout = defaultTimeout, headers: extraHeaders }) {
  const token = await currentToken()
  // An open tab is no proof for a release, and a closed one is no lost reader.
  const headers = { 'content-type': type, 'regatta-observer': 'true', ...(token && { authorization: `Bearer ${token}` }), ...extraHeaders }
  const limits = [signal, timeout < Infinity && AbortSignal.timeout(timeout)].filter(Boolean)
  const reply = await fetch(method, { method: 'POST', body, signal: AbortSignal.any(limits), headers }).catch(failWithNoAnswer)
  if (!reply.ok) throw await errorOf(reply)
  return reply
}

/** @param {Response} reply The node's error, or that of a proxy. */
async function errorOf(reply) {
  const error = await reply.json().catch(() => {})
  if (typeof error?.code === 'string' && error.message) return new ApiError(error, reply.headers.get('trailer-regatta-write-outcome'))
  if (reply.status === 413) return new ApiError({ code: 'resource_exhausted', message: 'The value is too large for a proxy on the way.' })
  return new ApiError({ code: 'unknown', message: `The answer was HTTP status ${reply.status}, probably from a proxy.` })
}

/** @returns {never} */
function failWithNoAnswer() {
  throw noAnswer()
}

/** @param {Uint8Array} a @param {Uint8Array} b */
function concat(a, b) {
  const both = new Uint8Array(a.length + b.length)
  both.set(a)
  both.set(b, a.length)
  return both
}
