// Calls every operation through the client that is generated from /openapi.json. HttpClientTests.fs runs it.
import * as api from './api'
import { client } from './api/client.gen'

declare const process: { argv: string[] }
const [baseUrl, table] = process.argv.slice(2)
client.setConfig({ baseUrl })

function expect<T>(actual: T, expected: T) {
  if (actual !== expected) throw new Error(`expected ${expected}, but got ${actual}`)
}

async function main() {
  const path = { table, key: 'app/ä ?%+' }
  const created = await api.putKey({ path, body: new Blob(['blue']), headers: { 'If-None-Match': '*' } })
  const etag = created.response!.headers.get('ETag')!
  const same = await api.getKey({ path, query: { wait: '1ms', consistency: 'global' }, headers: { 'If-None-Match': etag } })
  expect(same.response!.status, 304)
  expect((await api.putKey({ path, body: new Blob(['green']), headers: { 'If-Match': etag } })).data?.revision, 2)
  expect((await api.deleteKey({ path, headers: { 'If-Match': etag } })).error?.code, 'condition_failed')
  expect(await (await api.getKey({ path, parseAs: 'blob' })).data?.text(), 'green')

  const binary = { table, key: 'app/binary' }
  await api.putKey({ path: binary, body: new Blob([new Uint8Array([0, 255])]) })
  expect(new Uint8Array(await (await api.getKey({ path: binary })).data!.arrayBuffer()).join(), '0,255')

  const prefix = 'app/'
  const first = (await api.listKeys({ path: { table }, query: { prefix, limit: 1 } })).data!
  expect(first.items[0].value_base64, 'AP8=')
  const second = (await api.listKeys({ path: { table }, query: { prefix, cursor: first.next_cursor, keys_only: true } })).data!
  expect(second.items[0].key, path.key)

  await api.deleteKeys({ path: { table }, query: { prefix } })
  const stop = new AbortController()
  const { stream } = await api.watchKeys({ path: { table }, query: { prefix, after: second.event_id }, signal: stop.signal })
  const deleted = []
  for await (const event of stream) {
    deleted.push(event.item?.key)
    if (!event.more) break
  }
  stop.abort()
  expect(deleted.join(), `${binary.key},${path.key}`)
  expect((await api.acknowledge({ path: { table }, query: { revision: second.revision, application: 'check' } })).data?.release, 0)
  await api.putKey({ path: { table, key: 'done' }, body: new Blob([]) })
}

main()
