// What a user does in the console, in Debian's Chromium: node console.mjs URL STEP...
// Run by ConsoleTests.fs, with playwright-core and axe-core next to it. A violation of the content security policy fails the test.
import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import {
  accessible, api, append, becomeRoot, browser, chosen, click, confirm, dialog, editor, errors, holds, link, listed, open, page, put,
  record, rootToken, row, save, see, table, url,
} from './browser.mjs'
import { editingSteps } from './editing.mjs'
import { lostReplySteps } from './lost-replies.mjs'
import { lostRightSteps } from './lost-rights.mjs'
import { offerSteps } from './offers.mjs'
import { oldDataSteps } from './old-data.mjs'
import { releaseSteps } from './releases.mjs'

const steps = {
  async browse() {
    // More than a page of keys in one folder; the last one of the first page has the maximum length.
    const many = Array.from({ length: 250 }, (_, index) => `${1000 + index}`.padEnd(index === 199 ? 1019 : 0, 'x'))
    const keys = [...many.map(name => `many/${name}`), 'many0', 'menu/', 'menu/cake', 'menu/hot/Tea', 'menu/hot/teapot', 'odd/../<b>%41 #?\xff']
    await api('v1.KV/Txn', { table, success: keys.map(key => ({ requestPut: { key: btoa(key), value: btoa(`${key.length} bytes`) } })) })
    await page.goto(`${url}#/tables`)
    await link('default').waitFor()
    await accessible('tables')
    await link('default').click()
    await see('4 items')
    assert.deepEqual(await listed(), ['many/', 'many0', 'menu/', 'odd/'])
    await link('many/').click()
    await click('Load more')
    await see('250 items')
    assert.deepEqual(await listed(), many)
    await link('default').click()

    await page.getByLabel('Watch this table').check()
    await see('Watching')
    await put('live', '1')
    await see('live = 1')
    await see('5 items')
    await page.getByLabel('Revision').fill('999')
    await see('this node has the table only up to revision')
    await accessible('a folder')
    assert.ok(await page.evaluate(() => !performance.getEntries().some(one => one.name.includes('vendor'))), 'the editor loads lazily')

    // By keyboard alone: search, and open the second match.
    await page.keyboard.press('Control+k')
    await page.keyboard.type('tea')
    await see('2 matches')
    for (const key of ['ArrowDown', 'ArrowDown', 'Enter']) await page.keyboard.press(key)
    await see('15 bytes')

    await page.getByRole('searchbox').fill('<b>')
    await link('odd/../<b>%41 #?\\xff').click()
    await see('17 bytes')
    await page.reload()
    await see('17 bytes')
  },

  /** After the step `browse`. */
  async search() {
    const box = page.getByRole('searchbox')
    await put('menu/x-menu/hot/', '1')
    await page.goto(`${url}#/tables/default`)
    await link('menu/').waitFor()
    await box.fill('menu/hot/')
    await see(/^3 matches$/)
    assert.deepEqual(await listed(), ['menu/hot/Tea', 'menu/hot/teapot', 'menu/x-menu/hot/'], 'keys with the prefix come first, and once')
    await box.fill('many/1')
    await see('200 matches so far')
    await click('Load more')
    await see(/^250 matches$/)

    // As in a huge table, a scan of the whole table or folder does not end.
    const isScan = ({ key, limit }) => limit > 200 && ['\0', 'menu/'].includes(atob(key))
    await page.route('**/Range', route => isScan(route.request().postDataJSON()) || route.continue())
    await box.fill('menu/hot/')
    await see('2 matches so far')
    await page.goto(`${url}#/tables/default/folder/menu/`)
    await link('cake').waitFor()
    await box.fill('menu/hot/Tea')
    await see('1 match so far')
    await box.fill('hot/teap')
    await box.press('Enter')
    await see('15 bytes')
    await page.unrouteAll()
  },

  async edit() {
    await page.goto(`${url}#/tables/default/folder/shop/`)
    await link('New key').click()
    await page.getByLabel('Name').pressSequentially('tea.json')
    await append('{"price":9007199254740993')
    await see('Invalid JSON in line 1')
    await append(',}')
    await see('trailing comma. If all readers accept that, end the key in .jsonc')
    await page.keyboard.press('Backspace')
    await page.keyboard.press('Backspace')
    await append('}')
    await click('Format')
    // The last report of the leader site is older than the save.
    await page.route('**/RevisionSites', async route => {
      const json = await (await route.fetch()).json()
      await route.fulfill({ json: { ...json, sites: json.sites.map(one => one.name === 'north' ? { ...one, presence: 'ABSENT' } : one) } })
    })
    await save('Create')
    const first = '{\n  "price": 9007199254740993\n}'
    await holds('shop/tea.json', first)
    const { modRevision } = await record('shop/tea.json')
    await see(`Saved. Revision ${modRevision} is confirmed at 2 of 2 sites`)
    await page.unrouteAll({ behavior: 'wait' })
    await page.reload()
    await see(`Revision ${modRevision} is confirmed at 2 of 2 sites`)
    await accessible('a key')

    await editor.fill('{"price": 3}')
    await Promise.all([page.waitForEvent('dialog').then(question => question.dismiss()), link('Nodes').click()])
    await put('shop/tea.json', '"theirs"')
    await see('was changed while you were editing')
    await page.keyboard.press('Control+s')
    await dialog.getByText('9007199254740993').waitFor()
    await page.keyboard.type('Tea for 3 €\n')
    await see('The key was changed in revision')
    await dialog.getByText('theirs').waitFor()
    await holds('shop/tea.json', '"theirs"')
    await accessible('a conflict')
    await confirm('Overwrite')
    await holds('shop/tea.json', '{"price": 3}')

    await click('Delete')
    await confirm('Delete')
    assert.equal(await record('shop/tea.json'), undefined)
    await see('Changed: Tea for 3 €')
    await page.locator('summary', { hasText: 'Created' }).click()
    await see('9007199254740993')
    await accessible('the history')
    await click('Revert to this revision')
    await confirm('Revert')
    await holds('shop/tea.json', first)

    await link('New key').click()
    await page.getByLabel('Name').fill('shop/tea.json')
    await click('Review and save')
    await click('Create anyway')
    await see('the key already exists')
    await confirm('Cancel')
    await holds('shop/tea.json', first)
  },

  async formats() {
    for (const [key, before, added] of [['bom', '\xef\xbb\xbf\xc3\xa9\r\nb', 'x\r\ny'], ['mixed', 'a\r\nb\nc\rd', 'x\ny']]) {
      await put(key, before)
      await open(key)
      await append('x\ny')
      await save()
      await holds(key, before + added)
    }

    await put('a.yaml', 'a: 1')
    await open('a.yaml')
    await append('\na: 2')
    await see('Invalid YAML in line 2')
    await save('Save anyway')
    await holds('a.yaml', 'a: 1\na: 2')

    // The key gets a lease during an edit. Overwriting it would drop the lease.
    await append('3')
    await put('a.yaml', 'leased', { ttlSeconds: 3600 })
    await click('Review and save')
    await click('Save anyway')
    await dialog.getByRole('button', { name: 'Overwrite', disabled: true }).waitFor()
    await confirm('Discard mine')
    await see('This key has a lease')
    await append('x')
    assert.equal(await editor.innerText(), 'leased')

    const buffer = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte))
    await put('binary', 'caf\xe9')
    await open('binary')
    await see('63 61 66 e9')
    await page.locator('[type=file]').setInputFiles({ name: 'bytes', mimeType: 'application/octet-stream', buffer })
    await save()
    await holds('binary', buffer.toString('latin1'))
    const [download] = await Promise.all([page.waitForEvent('download'), click('Download')])
    assert.deepEqual(await readFile(await download.path()), buffer)
  },

  async overview() {
    await page.goto(url)
    await see('All 2 sites are healthy')
    await page.getByRole('list', { name: 'Leader site' }).getByText('north').waitFor()
    await page.getByRole('list', { name: 'Other sites' }).getByText('up to date').waitFor()
    for (const title of ['Upper bound of staleness', 'Reads per second', 'Writes per second', 'Write latency', 'CPU', 'Memory']) {
      await page.getByRole('img', { name: new RegExp(`${title}: peak [0.]*[1-9]`) }).waitFor()
    }
    for (const line of ['p50', 'p99']) await see(line)
    await accessible('sites')
    for (const [name, text] of [
      ['Nodes', '1 of 1 node is up'], ['Timeline', 'knows of no such events'], ['Backups', 'Not scheduled'], ['Access', 'has full access'],
    ]) {
      await link(name).click()
      await see(text)
      await see('Site south')
      assert.equal(await page.title(), `south – ${name} – Regatta`)
    }
  },

  async log() {
    for (let number = 0; number < 51; number++) await put(`counted/${number}`, '')
    await page.goto(`${url}#/tables/default/folder/counted/`)
    await link('Log').click()
    await link('counted/1').waitFor()
    await click('Load older')
    await see('There are no older changes')
    assert.deepEqual(await page.getByRole('table').getByRole('link').allInnerTexts(), Array.from({ length: 51 }, (_, at) => `counted/${50 - at}`))
    await page.getByRole('searchbox').fill('shop/')
    await page.keyboard.press('Enter')
    await row('Tea for 3 € shop/tea.json')
    await row('shop/tea.json deleted')
    await row(/Revert to revision \d+ shop\/tea.json/)

    // A long message competes with the key for room.
    const words = ['wrapped/', 'recommendations/', 'internationalization/', 'configuration.', 'json']
    await api('v1.KV/Put', { table, key: btoa(words.join('')) }, 'A long explanation. '.repeat(40))
    await page.goto(`${url}#/log/default/prefix/wrapped/`)
    for (const width of [360, 900, 1280]) {
      await page.setViewportSize({ width, height: 800 })
      const lines = await page.getByRole('table').getByRole('link', { name: 'wrapped/' }).evaluate(anchor =>
        [...anchor.childNodes].filter(node => node instanceof Text).map(word => {
          const range = new Range()
          range.selectNode(word)
          return [word.data, range.getClientRects().length]
        }))
      assert.deepEqual(lines, words.map(word => [word, 1]), `lines per word at ${width} pixels`)
    }
    await page.goto(`${url}#/log/default/prefix/many/`)
    await page.getByText('247 more changes').click()
    await see('150 changes not listed')
    await accessible('the log')
  },

  async healthy() {
    await page.goto(`${url}#/tables`)
    await click('New table')
    await page.getByLabel('Name').pressSequentially('default\n')
    await dialog.getByText('exists').waitFor()
    await page.getByLabel('Name').fill('orders')
    await confirm('Create')
    await page.getByRole('heading', { name: 'orders' }).waitFor()
    await link('Nodes').click()
    await row(/Node 3 .*Up \d+\.\d+\.\d+\S* [\d.]+ (s|min) \d+% full, [\d.]+ .iB free/)
    await link('Backups').click()
    await row('west On schedule')
    await link('Timeline').click()
    for (const nodeId of [2, 3]) await api('v1ext.Site/MoveLeader', { table: btoa('orders'), nodeId })
    await row(/Node 3 became the leader of .*orders/)
  },

  async degraded() {
    await page.goto(`${url}#/nodes`)
    await see('2 of 3 nodes are up')
    await row(/Node 3 .*Unreachable unknown unknown unknown/)
    await accessible('nodes')
    await link('Backups').click()
    await row(/Node 1 .*backups every 60 min, keeps 168 backups \d{8}T/)
    await row('Node 2 none')
    await row('Node 3 unknown')
    await accessible('backups')
    await link('Timeline').click()
    await page.getByRole('row', { name: 'orders' }).first().getByText(/Node [12] became the leader/).waitFor()
  },

  async promoted() {
    await page.goto('about:blank')
    await page.unrouteAll()
    await page.goto(`${url}#/backups`)
    await row('north Unknown')
    await api('v1ext.Site/Promote', { force: true, oldLeaderStopped: true })
    await link('Timeline').click()
    await row('south became the leader site Forced')
    await page.getByLabel('Show').selectOption('Elections')
    await see('knows of no such events')
  },

  async fleet() {
    // Ten relays with 49 sites each. One relay is silent, and one other site has a problem.
    const many = Array.from({ length: 500 }, (_, at) => {
      const [relay, edge] = [Math.floor(at / 50), at % 50]
      const name = edge ? `edge-${relay}-${edge}` : `relay-${relay}`
      const verdict = [150, 370].includes(at) ? 'UNHEALTHY' : relay === 3 ? 'UNKNOWN' : 'HEALTHY'
      return { id: name, name, upstream: edge ? `relay-${relay}` : '', ageMs: relay === 3 ? 60_000 : 0, verdict }
    })
    await page.route('**/regatta.v1ext.Site/Health', route =>
      route.fulfill({ json: { verdict: 'UNHEALTHY', sites: [{ id: 'hub', name: 'hub', leads: true, ageMs: 0, verdict: 'HEALTHY' }, ...many] } }))
    await page.goto(url)
    const names = () => page.getByRole('list', { name: 'Other sites' }).getByRole('heading').allInnerTexts()
    await see('488 more sites: 48 unknown, 440 healthy')
    assert.deepEqual((await names()).slice(0, 4), ['relay-3', 'edge-3-1', 'relay-7', 'edge-7-20'])
    await accessible('500 sites')
    await page.getByRole('searchbox').fill('edge-5-49')
    assert.deepEqual(await names(), ['relay-5', 'edge-5-49'])
    await page.unrouteAll({ behavior: 'wait' })
  },

  async lag() {
    const cases = [
      [{ stalenessMs: '1100' }, 'up to date'],
      [{ stalenessMs: '2900', ageMs: 1800 }, 'up to date'],
      [{ stalenessMs: '400', behindBytes: '2048' }, 'lag ≤ 400 ms'],
      [{ stalenessMs: '3000' }, 'lag ≤ 3.0 s'],
      [{ stalenessMs: '6200', ageMs: 6000 }, 'lag ≤ 6.2 s'],
      [{}, 'lag unknown'],
    ]
    const site = (name, report) => ({ id: name, name, ageMs: 0, verdict: 'HEALTHY', ...report })
    const sites = [site('hub', { leads: true }), ...cases.map(([report], at) => site(`case-${at}`, report))]
    await page.route('**/regatta.v1ext.Site/Health', route => route.fulfill({ json: { verdict: 'HEALTHY', sites } }))
    await page.goto(url)
    await see('case-0')
    const labels = page.getByRole('list', { name: 'Other sites' }).locator('.wire span')
    assert.deepEqual(await labels.allInnerTexts(), cases.map(([, label]) => label))
    assert.equal(await labels.first().getAttribute('title'), 'Staleness at most 1.1 s')
    await page.unrouteAll({ behavior: 'wait' })
  },

  ...releaseSteps,
  ...lostRightSteps,
  ...lostReplySteps,
  ...oldDataSteps,
  ...editingSteps,
  ...offerSteps,

  async rules() {
    await becomeRoot()
    for (const [prefix, write] of [['ours/', true], ['theirs/', false]]) {
      await api('v1ext.Access/Grant', { who: 'alice', tables: 'default', prefix: btoa(prefix), read: true, write })
      await put(`${prefix}key`, '1')
    }
    await page.goto(`${url}#/tables/default`)
    const { token } = await api('v1ext.Access/CreateToken', { who: 'alice' })
    await page.getByLabel('Token').fill(token)
    await confirm('Continue')
    await see('You may not list this folder')
    await page.getByRole('searchbox').fill('ours/')
    await see('1 match. You may not search the rest')
    await page.getByRole('searchbox').press('Enter')
    await link('key').click()
    await append('2')
    await click('Review and save')
    await page.getByLabel('Message').fill('100% für uns')
    await confirm('Save')
    await see('is confirmed at 1 of 1 site')
    await click('History')
    await page.locator('summary', { hasText: /100% für uns.*alice/ }).waitFor()

    await open('theirs/key')
    await see('You may only read this key')
    const headers = { 'content-type': 'application/json', authorization: `Bearer ${token}` }
    const body = JSON.stringify({ table, success: [{ requestPut: { key: btoa('theirs/key') } }] })
    assert.equal((await fetch(`${url}regatta.v1.KV/Txn`, { method: 'POST', headers, body })).status, 403)

    await page.goto(`${url}#/log/default`)
    await see('You may not read all of these keys')
    await page.getByRole('searchbox').pressSequentially('ours/\n')
    await row('alice 100% für uns ours/key')
    await link('Nodes').click()
    await row('Up hidden hidden hidden')
    await link('Timeline').click()
    await see('may not read')
    await link('Backups').click()
    await row('Node 1 hidden')
    await link('Access').click()
    await see('may not')
    await see('Site east')
    await click('Sign out')
    await page.getByLabel('Token').fill(rootToken)
    await confirm('Continue')
    await row('alice default ours/… read write')
    await see('tokens to alice and root')
    await accessible('the rules')
  },

  /** At a site that is cut off. */
  async emergencyCommand() {
    await page.goto(url)
    const command = page.locator('code', { hasText: 'site promote' })
    const { sites: [{ endpoint }] } = await api('v1ext.Site/Health', {})
    assert.equal(await command.textContent(), `regatta site promote --force --dry-run --endpoints ${endpoint}`)
    for (let width = 320; width <= 420; width += 10) {
      await page.setViewportSize({ width, height: 800 })
      const brokenWords = await command.evaluate(code => [...code.children].filter(word => {
        const range = new Range()
        range.selectNodeContents(word)
        return range.getClientRects().length > 1
      }).map(word => word.textContent))
      assert.deepEqual(brokenWords, [], `at ${width} pixels`)
    }
  },

  async alone() {
    await open('menu/cake')
    await see('north: unknown (no recent report')
    await see('is confirmed at 1 of 2 sites')
    await link('Sites').click()
    const site = (name, word) => page.getByRole('listitem').filter({ hasText: name }).getByText(word, { exact: true }).waitFor()
    await site('south', 'Unhealthy')
    await see('The leader site north is down or unreachable')
    await see('Reads still work here, but writes fail')
    await see("Replication of table 'default' is interrupted")
    await accessible('a site that is behind')

    // Only the server's verdict counts, however old the reports are. Then the node hangs.
    const sites = '**/regatta.v1ext.Site/Health'
    await page.route(sites, async route => {
      const json = await (await route.fetch()).json()
      await route.fulfill({ json: { sites: json.sites.map(one => ({ ...one, ageMs: '60000', verdict: 'HEALTHY' })) } })
    })
    await site('south', 'Healthy')
    await page.route(sites, () => {})
    await see('cannot tell whether this site is up to date')
    await see('This node is not responding.')
    assert.equal(await page.locator('h1').isVisible(), false, 'nothing of the last answer is shown')
  },
}

try {
  for (const step of chosen) await steps[step]()
} catch (error) {
  console.error(await page.locator('body').innerText(), errors)
  throw error
}
assert.deepEqual(errors, [])
await browser.close()
console.log('done')
