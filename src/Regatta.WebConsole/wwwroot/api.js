// Calls of the node's API, by the Connect protocol with JSON. Numbers of 64 bits are strings there, and bytes are in base64.

import { currentToken } from './session.js'

export class ApiError extends Error {
  /** @param {{ code: string, message: string, details?: { debug: { reason: string } }[] }} error */
  constructor({ code, message, details }) {
    super(message)
    this.code = code
    this.reason = details?.[0].debug.reason
  }
}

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
 * @param {AbortSignal} [signal]
 * @param {Record<string, string>} [headers]
 * @returns {Promise<UnaryMethods[Method]['response']>}
 */
export async function call(method, request = {}, signal, headers) {
  const reply = await post(method, 'application/json', JSON.stringify(request), signal, headers)
  const body = await reply.json()
  if (!reply.ok) throw new ApiError(body)
  return body
}

/**
 * The messages of a stream that has one request.
 * @template {keyof StreamMethods} Method
 * @param {Method} method
 * @param {StreamMethods[Method]['request']} request
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<StreamMethods[Method]['response']>}
 */
export async function* stream(method, request, signal) {
  const json = new TextEncoder().encode(JSON.stringify(request))
  const frame = new Uint8Array(5 + json.length)
  new DataView(frame.buffer).setUint32(1, json.length)
  frame.set(json, 5)
  const reply = await post(method, 'application/connect+json', frame, signal)
  if (!reply.ok) throw new ApiError(await reply.json())
  let rest = new Uint8Array()
  for (const reader = reply.body.getReader(); ;) {
    const { value, done } = await reader.read()
    if (done) throw new ApiError({ code: 'unavailable', message: 'The connection to this node broke.' })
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
 * @param {string} method
 * @param {string} type
 * @param {BodyInit} body
 * @param {AbortSignal} signal
 * @param {Record<string, string>} [extraHeaders]
 */
async function post(method, type, body, signal, extraHeaders) {
  const token = await currentToken()
  // An open tab is no proof for a release, and a closed one is no lost reader.
  const headers = { 'content-type': type, 'regatta-observer': 'true', ...(token && { authorization: `Bearer ${token}` }), ...extraHeaders }
  try {
    return await fetch(method, { method: 'POST', body, signal, headers })
  } catch (error) {
    if (error.name === 'AbortError') throw error
    throw new ApiError({ code: 'unavailable', message: 'This node is not responding. Try again, or open the console of another node.' })
  }
}

/** @param {Uint8Array} a @param {Uint8Array} b */
function concat(a, b) {
  const both = new Uint8Array(a.length + b.length)
  both.set(a)
  both.set(b, a.length)
  return both
}
