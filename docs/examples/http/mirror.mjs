// Keeps an application's settings current. Replace parse and use with your own code. See docs/how-to/any-language.md.
//
// Usage: node mirror.mjs URL[,URL...] TABLE PREFIX
import { readFile, rename, writeFile } from 'node:fs/promises'
import http from 'node:http'
import https from 'node:https'
import { hostname } from 'node:os'
import { resolve } from 'node:path'
import { argv, env, exit } from 'node:process'
import { json, text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'

const [urls, table, prefix] = argv.slice(2)
const timeout = 1000 * (env.MIRROR_TIMEOUT || 30) // Milliseconds that a node may be silent or stale.
const file = resolve(env.MIRROR_FILE || 'last-good.json')
const application = `mirror@${hostname()}:${file}`
const ca = env.REGATTA_CACERT && (await readFile(env.REGATTA_CACERT))
let good = { source: `${table}/${prefix}`, session: '', revision: 0 }
let backoff = 1000

/** Turns the values into settings. An exception rejects them. */
function parse(values) {
  if (Object.keys(values).length === 0) throw new Error('there are no keys')
  return Object.fromEntries(Object.entries(values).map(([key, value]) => {
    try {
      return [key, JSON.parse(value)]
    } catch {
      throw new Error(`${key} is not JSON`)
    }
  }))
}

function use(settings) {
  console.log(JSON.stringify(settings))
}

async function run(nodes) {
  await load()
  for (let i = 0; ; ) {
    try {
      await follow(nodes[i])
    } catch (error) {
      console.error(`leaving ${nodes[i]}: ${error.message || error.code}`)
      i = (i + 1) % nodes.length
    }
    await sleep(Math.random() * backoff)
    backoff = Math.min(2 * backoff, timeout)
  }
}

/** Lists the keys, and watches them until the node fails. Returns if they must be listed again, as after a promotion. */
async function follow(node) {
  const { values, page, session } = await listKeys(node)
  let revision, rejection, mustAnswer
  for await (const [kind, event] of readEvents(await call('GET', node, 'watch', { prefix, after: page.event_id }))) {
    if (kind === 'error' && event.code === 'history_gone') return
    if (kind === 'error') throw new Error(event.detail)
    if (kind === 'put') put(values, event.item)
    if (kind === 'delete') values.delete(event.item.key)
    // The values are a mix of revisions within a transaction, and until the watch has caught up with the last page.
    if (event.more || event.revision < page.revision) continue
    if (event.revision !== revision) {
      revision = event.revision
      rejection = await offer({ ...good, session, revision, values: Object.fromEntries(values) })
      mustAnswer = revision > 0
    }
    if (kind === 'progress') {
      if ((event.staleness_ms ?? Infinity) > timeout) throw new Error('the node is stale')
      backoff = 1000
    }
    if (mustAnswer) mustAnswer = await answer(node, revision, rejection)
  }
  throw new Error('the watch has ended')
}

/** Returns the values, the last page and a session token. A node refuses if its data is older than the last good copy. */
async function listKeys(node) {
  try {
    return await readPages(node, { min_revision: good.revision }, good.session)
  } catch (error) {
    if (error.status !== 400 && error.status !== 409) throw error
    // The copy is damaged, or from another history, as after a restore. Only a node that is up to date may replace it.
    return readPages(node, { max_staleness: '1ms' }, '')
  }
}

async function readPages(node, query, session) {
  const values = new Map()
  while (true) {
    const response = await call('GET', node, 'kv', { prefix, ...query }, session)
    const page = await json(response)
    session = response.headers['regatta-session']
    for (const item of page.items) put(values, item)
    if (!page.next_cursor) return { values, page, session }
    query = { cursor: page.next_cursor }
  }
}

/** Saves and uses a copy, or returns the reason for rejecting it. */
async function offer(copy) {
  let settings
  try {
    settings = parse(copy.values)
  } catch (error) {
    console.error(`rejected revision ${copy.revision}: ${error.message}`)
    return `invalid settings: ${error.message}`
  }
  await save(copy).catch(error => console.error(`cannot save the copy: ${error.message}`))
  if (!isDeepStrictEqual(copy.values, good.values)) use(settings)
  good = copy
}

/** Accepts or rejects a staged release. Returns whether the answer must be repeated. */
async function answer(node, revision, rejection) {
  const verdict = rejection && { rejected: true, reason: rejection.slice(0, 200) }
  try {
    const { release } = await json(await call('PUT', node, 'acknowledge', { revision, application, ...verdict }))
    return release !== 0
  } catch (error) {
    console.error(`cannot answer the release: ${error.message}`)
    return true
  }
}

async function load() {
  try {
    const copy = JSON.parse(await readFile(file, 'utf8'))
    if (copy.source !== good.source) throw new Error('it is a copy of other keys')
    await offer(copy)
  } catch (error) {
    if (error.code !== 'ENOENT') console.error(`ignoring ${file}: ${error.message}`)
  }
}

/** Does not use fetch, which has no options for a CA or an idle timeout. */
async function call(method, node, route, query, session = '') {
  const url = new URL(`${node}/v1/${route}/${table}?${new URLSearchParams(query)}`)
  const headers = { 'regatta-application': encodeURIComponent(application), 'regatta-session': encodeURIComponent(session) }
  // Read it each time, because tokens are rotated.
  if (env.REGATTA_TOKEN_FILE) headers.authorization = `Bearer ${(await readFile(env.REGATTA_TOKEN_FILE, 'utf8')).trim()}`
  const response = await new Promise((resolve, reject) => {
    const request = (url.protocol === 'https:' ? https : http).request(url, { method, headers, ca, timeout, agent: false })
    let stream = request
    request.on('response', response => resolve((stream = response)))
    request.on('timeout', () => stream.destroy(new Error('timed out')))
    request.on('error', reject).end()
  })
  const status = response.statusCode
  if (status !== 200) throw Object.assign(new Error(`HTTP ${status}: ${(await text(response)).trim()}`), { status })
  return response
}

function put(values, { key, value = '' }) {
  if (key) values.set(key, value) // Binary keys are left out, and binary values are empty.
}

async function* readEvents(stream) {
  let kind, rest = ''
  for await (const chunk of stream.setEncoding('utf8')) {
    const lines = (rest + chunk).split('\n')
    rest = lines.pop()
    for (const line of lines) {
      if (line.startsWith('event: ')) kind = line.slice('event: '.length)
      if (line.startsWith('data: ')) yield [kind, JSON.parse(line.slice('data: '.length))]
    }
  }
}

/** Replaces the file in one step, so that a crash leaves the old copy or the new one. */
async function save(copy) {
  await writeFile(`${file}.new`, JSON.stringify(copy), { mode: 0o600, flush: true })
  await rename(`${file}.new`, file)
}

if (argv.length !== 5) {
  console.error('usage: node mirror.mjs URL[,URL...] TABLE PREFIX')
  exit(1)
}
await run(urls.split(','))
