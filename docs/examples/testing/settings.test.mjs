import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { EventEmitter, on } from 'node:events'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { Mirror } from '../http/mirror.mjs'
import { startDev } from './regatta-dev.mjs'

describe('settings', () => {
  let dev
  before(async () => (dev = await startDev('eu', 'us')))
  after(() => dev?.stop())

  test('two mirrors get their own keys', async t => {
    await put('shop/tea', '3')
    await put('mail/retries', '5')
    const shop = startMirror(t, ['eu'], 'shop/')
    const mail = startMirror(t, ['us'], 'mail/')
    assert.deepEqual(await shop.next(), { 'shop/tea': 3 })
    assert.deepEqual(await mail.next(), { 'mail/retries': 5 })
  })

  test('settings stay current while a site is down', async t => {
    await put('app/limit', '1')
    const settings = startMirror(t, ['us', 'eu'], 'app/')
    assert.deepEqual(await settings.next(), { 'app/limit': 1 })

    await dev.set('us', 'down')
    t.after(() => dev.set('us', 'up'))
    await put('app/limit', '2')
    assert.deepEqual(await settings.next(), { 'app/limit': 2 })
  })

  /** Returns a queue of the settings that the mirror uses. */
  function startMirror(t, sites, prefix) {
    const nodes = sites.map(site => dev.sites[site].http)
    const events = new EventEmitter()
    const queue = on(events, 'settings', { signal: AbortSignal.timeout(120_000) })
    const file = join(dev.directory, `${randomUUID()}.json`)
    const mirror = new Mirror(nodes, 'default', prefix, { file, use: settings => events.emit('settings', settings) })
    mirror.start()
    t.after(() => mirror.stop())
    return { next: async () => (await queue.next()).value[0] }
  }

  async function put(key, value) {
    const response = await fetch(`${dev.sites.eu.http}/v1/kv/default/${key}`, { method: 'PUT', body: value })
    assert.ok(response.ok, await response.text())
  }
})
