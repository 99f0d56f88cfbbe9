// One table, as the pages use it. Keys and values are byte strings (see bytes.js).

import { call, stream, withMessage } from './api.js'
import { encode, endOf } from './bytes.js'

const recordOf = kv => kv ? { ...kv, key: atob(kv.key), value: atob(kv.value ?? '') } : null
const range = (prefix, from = prefix) => ({ key: btoa(from || '\0'), rangeEnd: btoa(endOf(prefix)) })

export function openTable(name) {
  const table = btoa(encode(name))
  const read = (request, signal) => call('regatta.v1.KV/Range', { table, ...request }, signal)
  return {
    name,

    /** The key's record, or null. Transfers the value only if the key has changed since `known`. */
    async get(key, known, signal) {
      const one = async keysOnly => recordOf((await read({ key: btoa(key), keysOnly }, signal)).kvs?.[0])
      return known && (await one(true))?.modRevision === known.modRevision ? known : one(false)
    },

    async keys(prefix, from, limit, signal) {
      const { kvs = [], more, header } = await read({ ...range(prefix, from), keysOnly: true, limit }, signal)
      return { keys: kvs.map(kv => atob(kv.key)), more, revision: header.revision }
    },

    /**
     * Writes a value, or deletes the key if it is null, provided that the key is still as in `base`.
     * @returns Whether it succeeded, and the key's record afterwards.
     */
    async swap(name, base, value, message) {
      const key = btoa(name)
      const change = value === null ? { requestDeleteRange: { key } } : { requestPut: { key, value: btoa(value) } }
      const { succeeded, responses } = await call('regatta.v1.KV/Txn', {
        table,
        compare: [{ key, target: 'MOD', modRevision: base?.modRevision ?? 0 }],
        success: [change, { requestRange: { key } }],
        failure: [{ requestRange: { key } }],
      }, AbortSignal.timeout(30_000), withMessage(message))
      return { succeeded, record: recordOf(responses.at(-1).responseRange.kvs?.[0]) }
    },

    /** As `swap`, with the value of an earlier revision. The server decides whether the key may be reverted. */
    async revert(name, base, revision, message) {
      const [key, signal] = [btoa(name), AbortSignal.timeout(30_000)]
      const { kvs, header } = await read({ key }, signal)
      if (kvs?.[0].modRevision !== base?.modRevision) return { succeeded: false, record: recordOf(kvs?.[0]) }
      const request = { table, key, revision, plannedAt: header.revision }
      const succeeded = await call('regatta.v1ext.History/Revert', request, signal, withMessage(message))
        .then(() => true, error => error.reason === 'CONDITION_FAILED' ? false : Promise.reject(error))
      return { succeeded, record: recordOf((await read({ key, consistency: 'SITE' }, signal)).kvs?.[0]) }
    },

    /** The last `most` changes of a key, newest first. */
    async history(key, most, signal) {
      let last = []
      for await (const { changes = [] } of stream('regatta.v1ext.History/Key', { table, key: btoa(key) }, signal)) {
        last = [...last, ...changes].slice(-most)
      }
      return last.reverse().map(({ kv, ...change }) => ({ ...change, record: recordOf(kv) }))
    },

    log: (prefix, before, limit, signal) => call('regatta.v1ext.History/Log', { table, prefix: btoa(prefix), before, limit }, signal),

    /** Batches of changes. The first one arrives when the watch has started. */
    async* watch(prefix, signal) {
      for await (const { events = [], end } of stream('regatta.v1.KV/Watch', { create: { watchId: 1, table, ...range(prefix) } }, signal)) {
        if (end) throw new Error(end.reason)
        yield events.map(({ type, kv }) => ({ ...recordOf(kv), isDeleted: type === 'DELETE' }))
      }
    },

    sitesWith: (revision, signal) => call('regatta.v1ext.Site/RevisionSites', { table, revision }, signal),
  }
}
