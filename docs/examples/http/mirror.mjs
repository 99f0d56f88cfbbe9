// Keeps an application's settings current. Import Mirror, or run this file. See docs/how-to/any-language.md.
//
// Usage: node mirror.mjs URL[,URL...] TABLE PREFIX
// Needs Node.js 26.
import { readFileSync } from 'node:fs'
import { readFile, rename, writeFile } from 'node:fs/promises'
import http from 'node:http'
import https from 'node:https'
import { hostname } from 'node:os'
import { resolve } from 'node:path'
import { argv, env, exit } from 'node:process'
import { json, text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'

const maxRetries = 3

/** Turns the values into settings. An exception rejects them. */
export function parseJson(values) {
  if (Object.keys(values).length === 0) throw new Error('there are no keys')
  return Object.fromEntries(Object.entries(values).map(([key, value]) => {
    try {
      return [key, JSON.parse(value)]
    } catch {
      throw new Error(`${key} is not JSON`)
    }
  }))
}

/**
 * Calls use(parse(values)) whenever the keys with the prefix change.
 *
 * file is the last good copy; each mirror needs its own. timeout is how many seconds a node may be silent or stale.
 */
export class Mirror {
  constructor(nodes, table, prefix, { file, use, parse = parseJson, timeout = 30, cacert, tokenFile }) {
    Object.assign(this, { nodes, table, prefix, use, parse, tokenFile })
    this.file = resolve(file)
    this.timeoutMs = 1000 * timeout
    this.ca = cacert && readFileSync(cacert)
    this.application = `mirror@${hostname()}:${this.file}`
    this.good = { source: `${table}/${prefix}`, session: '', revision: 0 }
    this.backoffMs = 1000
    this.stopping = new AbortController()
  }

  start() {
    this.running = this.run()
  }

  /** Ends the watch. Afterwards, the mirror neither calls use nor keeps the process alive. */
  async stop() {
    this.stopping.abort()
    await this.running
  }

  async run() {
    const { signal } = this.stopping
    await this.load()
    for (let i = 0, retries = 0; !signal.aborted; ) {
      try {
        await this.follow(this.nodes[i])
        retries = 0
      } catch (error) {
        // Status 410 is no fault of the node, unless it persists: its history has changed since the listing began.
        if (error.status === 410 && retries < maxRetries) {
          retries++
        } else {
          this.warn(`leaving ${this.nodes[i]}: ${error.message || error.code}`)
          i = (i + 1) % this.nodes.length
          retries = 0
        }
      }
      await sleep(Math.random() * this.backoffMs, null, { signal }).catch(() => {}) // Only stop makes it fail.
      this.backoffMs = Math.min(2 * this.backoffMs, this.timeoutMs)
    }
  }

  /** Lists the keys, and watches them until the node fails. Returns if they must be listed again, as after a promotion. */
  async follow(node) {
    const { values, page, session } = await this.listKeys(node)
    const stream = await this.call('GET', node, 'watch', { prefix: this.prefix, after: page.event_id })
    let revision, rejection, mustAnswer
    let freshAt = performance.now()
    for await (const [kind, event] of readEvents(stream)) {
      if (kind === 'error' && event.code === 'history_gone') return
      if (kind === 'error') throw new Error(event.detail)
      if (kind === 'put') put(values, event.item)
      if (kind === 'delete') values.delete(event.item.key)
      // The values are a mix of revisions within a transaction, and until the watch has caught up with the last page.
      if (event.more || event.revision < page.revision) continue
      if (event.revision !== revision) {
        revision = event.revision
        rejection = await this.offer({ ...this.good, session, revision, values: Object.fromEntries(values) })
        mustAnswer = revision > 0
      }
      if (kind === 'progress') {
        // The staleness is unknown for a moment after a start, and during a promotion.
        if ('staleness_ms' in event) freshAt = performance.now() - event.staleness_ms
        if (performance.now() - freshAt > this.timeoutMs) throw new Error('the node is stale')
        this.backoffMs = 1000
      }
      if (mustAnswer) mustAnswer = await this.answer(node, revision, rejection)
    }
    throw new Error('the watch has ended')
  }

  /** Returns the values, the last page and a session token. A node refuses if its data is older than the last good copy. */
  async listKeys(node) {
    try {
      return await this.readPages(node, { min_revision: this.good.revision }, this.good.session)
    } catch (error) {
      if (error.message.includes('"OTHER_DEPLOYMENT"'))
        throw new Error(`it belongs to another deployment; to use its data, stop, delete ${this.file}, and start again`)
      if (error.status !== 400 && error.status !== 409) throw error
      // The copy is damaged, or from another history, as after a restore. Only a node that is up to date may replace it.
      return this.readPages(node, { max_staleness: '1ms' }, '')
    }
  }

  async readPages(node, query, session) {
    const values = new Map()
    while (true) {
      const response = await this.call('GET', node, 'kv', { prefix: this.prefix, ...query }, session)
      const page = await json(response)
      session = response.headers['regatta-session']
      for (const item of page.items) put(values, item)
      if (!page.next_cursor) return { values, page, session }
      query = { cursor: page.next_cursor }
    }
  }

  /** Saves and uses a copy, or returns the reason for rejecting it. */
  async offer(copy) {
    let settings
    try {
      settings = this.parse(copy.values)
    } catch (error) {
      this.warn(`rejected revision ${copy.revision}: ${error.message}`)
      return `invalid settings: ${error.message}`
    }
    await this.save(copy).catch(error => this.warn(`cannot save the copy: ${error.message}`))
    if (!isDeepStrictEqual(copy.values, this.good.values)) this.use(settings)
    this.good = copy
  }

  /** Accepts or rejects a staged release. Returns whether the answer must be repeated. */
  async answer(node, revision, rejection) {
    const verdict = rejection && { rejected: true, reason: rejection.slice(0, 200) }
    try {
      const { release } = await json(await this.call('PUT', node, 'acknowledge', { revision, application: this.application, ...verdict }))
      return release !== 0
    } catch (error) {
      this.warn(`cannot answer the release: ${error.message}`)
      return true
    }
  }

  async load() {
    try {
      const copy = JSON.parse(await readFile(this.file, 'utf8'))
      if (copy.source !== this.good.source) throw new Error('it is a copy of other keys')
      await this.offer(copy)
    } catch (error) {
      if (error.code !== 'ENOENT') this.warn(`ignoring ${this.file}: ${error.message}`)
    }
  }

  /** Replaces the file in one step, so that a crash leaves the old copy or the new one. */
  async save(copy) {
    await writeFile(`${this.file}.new`, JSON.stringify(copy), { mode: 0o600, flush: true })
    await rename(`${this.file}.new`, this.file)
  }

  /** Does not use fetch, which has no options for a CA or an idle timeout. */
  async call(method, node, route, query, session = '') {
    const url = new URL(`${node}/v1/${route}/${this.table}?${new URLSearchParams(query)}`)
    const headers = { 'regatta-application': encodeURIComponent(this.application), 'regatta-session': encodeURIComponent(session) }
    // Read it each time, because tokens are rotated.
    if (this.tokenFile) headers.authorization = `Bearer ${(await readFile(this.tokenFile, 'utf8')).trim()}`
    const options = { method, headers, ca: this.ca, timeout: this.timeoutMs, signal: this.stopping.signal, agent: false }
    const response = await new Promise((resolve, reject) => {
      const request = (url.protocol === 'https:' ? https : http).request(url, options)
      let stream = request
      request.on('response', response => resolve((stream = response)))
      request.on('timeout', () => stream.destroy(new Error('timed out')))
      request.on('error', reject).end()
    })
    const status = response.statusCode
    if (status !== 200) throw Object.assign(new Error(`HTTP ${status}: ${(await text(response)).trim()}`), { status })
    return response
  }

  warn(message) {
    if (!this.stopping.signal.aborted) console.error(`${this.good.source}: ${message}`) // Stopping makes requests fail.
  }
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

function main() {
  if (argv.length !== 5) {
    console.error('usage: node mirror.mjs URL[,URL...] TABLE PREFIX')
    exit(1)
  }
  const [urls, table, prefix] = argv.slice(2)
  new Mirror(urls.split(','), table, prefix, {
    file: env.MIRROR_FILE || 'last-good.json',
    use: settings => console.log(JSON.stringify(settings)),
    timeout: env.MIRROR_TIMEOUT || 30,
    cacert: env.REGATTA_CACERT,
    tokenFile: env.REGATTA_TOKEN_FILE,
  }).start()
}

if (import.meta.main) main()
