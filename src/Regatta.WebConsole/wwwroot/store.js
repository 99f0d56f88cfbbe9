// One table, as the pages use it. Keys and values are byte strings (see bytes.js).

import { call, longCall, stream, withMessage } from './api.js'
import { encode, prefixEnd } from './bytes.js'
import { ApiError } from './errors.js'

const slowTimeout = 30_000

/** @param {mvcc.v1.KeyValue} [kv] @returns {KeyRecord | null} */
const recordOf = kv => kv ? { ...kv, key: atob(kv.key), value: atob(kv.value ?? '') } : null
/** @param {Bytes} prefix */
const range = (prefix, from = prefix) => ({ key: btoa(from || '\0'), rangeEnd: btoa(prefixEnd(prefix)) })

/**
 * The error of a read says nothing about the write that it belongs to.
 * @param {'applied' | 'not-applied'} outcome
 * @returns {(error: ApiError) => Promise<never>}
 */
const failWith = outcome => error => Promise.reject(Object.assign(error, { outcome }))

/** @param {string} name */
export function openTable(name) {
  const table = btoa(encode(name))
  /** @param {Input<v1.RangeRequest>} request @param {AbortSignal} [signal] */
  const read = (request, signal) => call('regatta.v1.KV/Range', { table, ...request }, { signal })
  return {
    name,

    /**
     * The key's record, or null. Transfers the value only if the key has changed since `known`.
     * @param {Bytes} key
     * @param {KeyRecord | null} known
     * @param {AbortSignal} signal
     */
    async get(key, known, signal) {
      /** @param {boolean} keysOnly */
      const readRecord = async keysOnly => recordOf((await read({ key: btoa(key), keysOnly }, signal)).kvs?.[0])
      return known && (await readRecord(true))?.modRevision === known.modRevision ? known : readRecord(false)
    },

    /** @param {Bytes} prefix @param {Bytes} from @param {number} limit @param {AbortSignal} signal */
    async keys(prefix, from, limit, signal) {
      const { kvs = [], more, header } = await read({ ...range(prefix, from), keysOnly: true, limit }, signal)
      return { keys: kvs.map(kv => atob(kv.key)), more, revision: header.revision }
    },

    /**
     * Writes a value, or deletes the key if it is null, provided that the key is still as in `base`.
     * @param {Bytes} name
     * @param {KeyRecord | null} base
     * @param {Bytes | null} value
     * @param {string} message
     * @returns Whether it succeeded, and the key's record afterwards.
     */
    async swap(name, base, value, message) {
      const key = btoa(name)
      /** @type {mvcc.v1.RequestOp} */
      const change = value === null ? { requestDeleteRange: { key } } : { requestPut: { key, value: btoa(value) } }
      const { succeeded, responses } = await call('regatta.v1.KV/Txn', {
        table,
        compare: [{ key, target: 'MOD', modRevision: base?.modRevision ?? 0 }],
        success: [change, { requestRange: { key } }],
        failure: [{ requestRange: { key } }],
      }, { timeout: slowTimeout, headers: withMessage(message) })
      return { succeeded, record: recordOf(responses.at(-1).responseRange.kvs?.[0]) }
    },

    /**
     * As `swap`, with the value of an earlier revision. The server decides whether the key may be reverted.
     * @param {Bytes} name
     * @param {KeyRecord | null} base
     * @param {Int64} revision
     * @param {string} message
     */
    async revert(name, base, revision, message) {
      const key = btoa(name)
      const { kvs, header } = await read({ key }).catch(failWith('not-applied'))
      if (kvs?.[0].modRevision !== base?.modRevision) return { succeeded: false, record: recordOf(kvs?.[0]) }
      /** @type {v1ext.PastState} */
      const request = { table, key, revision, plannedAt: header.revision }
      const succeeded = await call('regatta.v1ext.History/Revert', request, { timeout: slowTimeout, headers: withMessage(message) })
        .then(() => true, error => error.reason === 'CONDITION_FAILED' ? false : Promise.reject(error))
      const after = await read({ key, consistency: 'SITE' }).catch(failWith(succeeded ? 'applied' : 'not-applied'))
      return { succeeded, record: recordOf(after.kvs?.[0]) }
    },

    /**
     * The last `limit` changes of a key, newest first.
     * @param {Bytes} key
     * @param {number} limit
     * @param {AbortSignal} signal
     */
    async history(key, limit, signal) {
      /** @type {v1ext.KeyChange[]} */ let last = []
      for await (const { changes = [] } of stream('regatta.v1ext.History/Key', { table, key: btoa(key) }, { ...longCall, signal })) {
        last = [...last, ...changes].slice(-limit)
      }
      return last.reverse().map(({ kv, ...change }) => ({ ...change, record: recordOf(kv) }))
    },

    /** @param {Bytes} prefix @param {Int64 | undefined} before @param {number} limit @param {AbortSignal} signal */
    log: (prefix, before, limit, signal) =>
      call('regatta.v1ext.History/Log', { table, prefix: btoa(prefix), before, limit }, { signal, timeout: slowTimeout }),

    /**
     * Batches of changes. The first one arrives when the watch has started.
     * @param {Bytes} prefix
     * @param {AbortSignal} signal
     */
    async* watch(prefix, signal) {
      const request = { create: { watchId: 1, table, ...range(prefix) } }
      for await (const { events = [], end } of stream('regatta.v1.KV/Watch', request, { signal, timeout: Infinity })) {
        if (end) throw new ApiError({ code: 'unavailable', message: end.reason })
        yield events.map(({ type, kv }) => ({ ...recordOf(kv), isDeleted: type === 'DELETE' }))
      }
      throw new ApiError({ code: 'unavailable', message: 'The watch has ended.' })
    },

    /** @param {string | 0} revision @param {AbortSignal} [signal] */
    sitesWith: (revision, signal) => call('regatta.v1ext.Site/RevisionSites', { table, revision }, { signal }),
  }
}
