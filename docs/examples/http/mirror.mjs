// Keeps a copy of all keys with a prefix, and prints it after each change. For keys and values that are text.
//
// Usage: node mirror.mjs http://127.0.0.1:8446 default app/
import { createInterface } from 'node:readline'
import { Readable } from 'node:stream'
import { setTimeout } from 'node:timers/promises'

const [host, table, prefix] = process.argv.slice(2)
const copy = new Map()
let lastEventId, printed

async function get(route, query, headers) {
  const response = await fetch(`${host}/v1/${route}/${table}?${new URLSearchParams({ prefix, ...query })}`, { headers })
  if (response.status === 410) lastEventId = undefined // The history is gone, so list again.
  if (!response.ok) throw new Error((await response.json()).detail)
  return response
}

async function list() {
  copy.clear()
  let page
  do {
    page = await (await get('kv', page && { cursor: page.next_cursor })).json()
    for (const { key, value } of page.items) copy.set(key, value)
  } while (page.next_cursor)
  return page.event_id
}

async function watch() {
  const { body } = await get('watch', {}, { 'Last-Event-ID': lastEventId })
  const fields = {}
  for await (const line of createInterface({ input: Readable.fromWeb(body) })) {
    const [, name, value] = line.match(/^(\w+): (.*)/) ?? []
    if (name) fields[name] = value
    else if (line === '') apply(fields)
  }
}

function apply({ id, event, data }) {
  const { item, more, detail } = JSON.parse(data)
  if (event === 'error') throw new Error(detail)
  if (event === 'put') copy.set(item.key, item.value)
  if (event === 'delete') copy.delete(item.key)
  lastEventId = id
  if (more) return // Never show half of a transaction.
  const text = JSON.stringify(Object.fromEntries(copy))
  if (text !== printed) console.log((printed = text))
}

while (true) {
  try {
    lastEventId ??= await list()
    await watch()
  } catch (error) {
    console.error(`${error.message}; reconnecting`)
  }
  await setTimeout(1000)
}
