// The steps of console.mjs in which a page could show old or partial data as the whole truth.
import assert from 'node:assert/strict'
import {
  accessible, api, append, click, confirm, count, drop, editor, holds, link, listed, offers, open, page, put, record, see, table, url,
} from './browser.mjs'

const age = /^As of .*\d:\d\d/

/** The changelog keeps 30 revisions. */
async function pushOutOfChangelog(revision) {
  for (let write = 0; write < 30; write++) await put('filler', '')
  await page.goto(`${url}#/tables`)
  await page.waitForResponse(async reply =>
    reply.url().endsWith('Cluster/Status') && Number((await reply.json()).tables.default.oldestRevision) > Number(revision))
}

export const oldDataSteps = {
  async oldData() {
    await put('aged/one', 'good')
    await open('aged/one')
    await click('History')
    await see('Created')
    await put('aged/one', 'bad')
    await page.locator('summary', { hasText: 'Changed' }).waitFor()
    await page.getByRole('listitem').filter({ hasText: 'Created' }).getByRole('button', { name: 'Revert to this revision' }).click()
    await confirm('Revert')
    await holds('aged/one', 'good')

    // What does not follow shows its age, and reloads on request.
    await page.getByRole('searchbox').fill('aged/')
    await see(/^1 match$/)
    await see(age)
    await put('aged/two', '')
    await page.locator('.listing').getByRole('button', { name: 'Reload' }).click()
    await see(/^2 matches$/)
    await accessible('a search with its age')
    await link('Log').click()
    await see(age)
    await put('aged/three', '')
    await click('Reload')
    await link('aged/three').waitFor()
    await link('Access').click()
    await see('has full access')
    await see(age)

    // An error hides the data. Unsaved text stays, with the age of what is around it.
    await drop('List')
    await click('Reload')
    await see('This node is not responding')
    assert.equal(await count('has full access'), 0, 'the rules after an error')
    await open('aged/one')
    await append('!')
    await drop('Range')
    await see(age)
    await page.getByRole('list', { name: 'Keys' }).waitFor({ state: 'hidden' })
    assert.equal(await editor.innerText(), 'good!')
    await page.unrouteAll({ behavior: 'wait' })
    await page.getByText(age).waitFor({ state: 'hidden' })
    page.once('dialog', question => question.accept())
    await click('Discard changes')
  },

  async failedBackups() {
    const good = { id: 'good', name: 'good', schedulesBackups: true, backupAgeMs: '1000' }
    const failing = { ...good, id: 'other', name: 'other', findings: [{ kind: 'BACKUP', message: 'the last backup failed' }] }
    for (const [other, headline] of [
      [failing, 'Backups are failing at other'],
      [{ ...failing, findings: [{ kind: 'SITE_SILENT', message: 'the site is down' }] }, 'The state of backups at other is unknown'],
      [{ ...failing, findings: [], backupAgeMs: '600000' }, 'Backups are on schedule, with data from at most 10 min ago'],
    ]) {
      await page.goto('about:blank')
      await page.route('**/Health', route => route.fulfill({ json: { sites: [good, other], nodes: [], checkedNodes: [] } }))
      await page.goto(`${url}#/backups`)
      await page.getByRole('heading', { name: headline }).waitFor()
    }
    await page.goto('about:blank')
    await page.unrouteAll({ behavior: 'wait' })
  },

  async restoreOldKey() {
    await put('ancient', 'precious')
    await pushOutOfChangelog((await record('ancient')).modRevision)
    await open('ancient')
    await click('Delete')
    await confirm('Delete')
    await page.locator('summary', { hasText: 'Created' }).click()
    await click('Revert to this revision')
    await confirm('Revert')
    await holds('ancient', 'precious')

    // Once the deletion has left the changelog too, the value is gone.
    const { header } = await api('v1.KV/DeleteRange', { table, key: btoa('ancient') })
    await pushOutOfChangelog(header.revision)
    await open('ancient')
    await click('History')
    await see('Look for older values in a backup')
    assert.equal(await offers('Revert to this revision'), 0)
  },

  async deepSearch() {
    await api('v1.Tables/Create', { name: 'large' })
    for (let batch = 0; batch < 11; batch++) {
      const success = Array.from({ length: 10_000 }, (_, at) => ({ requestPut: { key: btoa(`${batch}-${at}`) } }))
      await api('v1.KV/Txn', { table: btoa('large'), success })
    }
    await put('z-needle', 'found', { table: btoa('large') })
    await page.goto(`${url}#/tables/large`)
    const box = page.getByRole('searchbox')
    await box.fill('needle')
    await see(/0 matches so far, in [\d,]+ keys. Press Enter to search on/)

    // The second request waits, so that the progress can be seen.
    const held = Promise.withResolvers()
    let requests = 0
    await page.route('**/Range', async route => {
      requests++
      if (requests === 2) await held.promise
      await route.continue()
    })
    await box.press('Enter')
    await see(/0 matches so far, in [\d,]+ keys. Searching…/)
    assert.equal(await offers('Stop'), 1)
    held.resolve()
    await editor.getByText('found').waitFor()
    assert.equal(await box.inputValue(), 'needle')
    await page.unrouteAll({ behavior: 'wait' })

    await page.goto(`${url}#/tables/default`)
    await link('filler').waitFor()
    await box.pressSequentially('absent\n')
    await see(/^0 matches$/)
    assert.equal(await count('This key does not exist'), 0)
    await link('Open this name, to create or restore it').click()
    await see('This key does not exist')
  },

  async searchFolder() {
    await put('shelf/deep/down/book', 'text')
    await page.goto(`${url}#/tables/default/folder/shelf/`)
    await link('deep/').waitFor()
    await page.getByRole('searchbox').pressSequentially('book\n')
    await editor.getByText('text').waitFor()
    assert.deepEqual(await page.locator('h1 a').allInnerTexts(), ['default', 'shelf'])
    assert.deepEqual(await listed(), ['deep/down/book'])
  },
}
