// The steps of console.mjs that are about staged releases.
import assert from 'node:assert/strict'
import {
  accessible, api, append, click, confirm, count, dialog, drop, link, offers, page, put, row, save, see, shows, url,
} from './browser.mjs'

export const release = (method, request, message) => api(`v1ext.Releases/${method}`, { table: 'flags', ...request }, message)
const ring = name => page.getByRole('list', { name: 'Rings' }).getByRole('listitem').filter({ hasText: name })
export const draft = value => put('limit', value, { table: btoa('flags@draft') })
const tableLinks = () => page.getByRole('table').getByRole('link').allInnerTexts()
const inProgress = page.getByRole('region', { name: 'Releases in progress' })

export async function stage(canary, plan) {
  await api('v1.Tables/Create', { name: 'flags' })
  await put('limit', 'ten', { table: btoa('flags') })
  const rings = [{ name: 'canary', sites: [canary], bakeMs: 3_600_000 }, { name: 'world', approve: true }]
  await release('Init', { plan: { rings, thresholds: { minReaders: 0 }, ...plan } })
}

export async function unstage() {
  await page.goto('about:blank')
  await release('Remove', { discardDraft: true })
  await api('v1.Tables/Delete', { name: 'flags' })
}

async function refused(verb, reason) {
  await click(verb)
  await shows(reason)
  await confirm('Cancel')
}

async function signIn(who, rights) {
  await api('v1ext.Access/Grant', { who, tables: 'flags', ...rights })
  await click('Sign out')
  await page.getByLabel('Token').fill((await api('v1ext.Access/CreateToken', { who })).token)
  await confirm('Continue')
}

export const releaseSteps = {
  async releases() {
    await stage('north')
    await page.goto(`${url}#/tables`)
    await link('Releases').waitFor()
    assert.deepEqual(await tableLinks(), ['default', 'flags', 'Releases'])
    await page.getByLabel('Show drafts and rings').check()
    assert.deepEqual((await tableLinks()).slice(3), ['flags@canary', 'flags@draft', 'flags@world'])

    await link('flags').click()
    await link('limit').click()
    await link('Edit in the draft').click()
    await see('This is a draft')
    await append(' thousand')
    await save()
    await link('View releases').click()
    await see('No changes.')
    await click('Draft')
    await see('ten thousand')
    await see(/^As of /)
    await draft('ten thousand and one')
    await page.locator('.pane').getByRole('button', { name: 'Reload' }).click()
    await see('and one')

    const { release: first } = await release('Start', {}, 'More\n\nDetails')
    await ring('canary').getByText(new RegExp(`New release “More” .*id ${first}`)).waitFor()
    await ring('world').getByText('Stable release').waitFor()
    await ring('world').getByText('south').waitFor()
    await see('is baking in ring canary')
    await page.getByRole('row', { name: 'Sites canary Pass' }).waitFor()
    await see('ten thousand')
    await accessible('a release')

    // The dialog stays open while another release starts.
    await click('Abort release')
    await release('Abort')
    const { release: second } = await release('Start', { insist: true }, 'Again')
    await see('New release “Again”')
    await click('Abort')
    await shows('Review again')
    await confirm('Cancel')

    await click('Abort release')
    await page.getByLabel('Reason').fill('<b>too high')
    await confirm('Abort')
    await see(`id ${second}) was aborted: <b>too high`)
    await page.getByRole('region', { name: 'Log' }).getByText('<b>too high').waitFor()
    await ring('canary').getByText('Stable release').waitFor()
    await link('Timeline').click()
    await row(new RegExp(`release “Again” .*${second}. aborted.*<b>too high`))
    await accessible('the timeline')
    await unstage()
  },

  /** At a follower site. */
  async releaseDialogs() {
    await stage('south')
    await page.goto(`${url}#/releases/flags`)
    await click('Review and release')
    await shows('No changes.')
    await dialog.getByRole('button', { name: 'Start', disabled: true }).waitFor()
    await confirm('Cancel')

    await draft('twenty')
    await click('Review and release')
    await shows('twenty')
    await draft('thirty')
    await page.getByLabel('Message').fill('<b>Raise it')
    await click('Start')
    await shows(/^The draft has changed/)
    await click('Review again')
    await shows('thirty')
    await accessible('the start of a release')
    await confirm('Start')

    const { release: id } = await release('Promote')
    await link('Sites').click()
    await inProgress.getByText(new RegExp(`“<b>Raise it” \\(.*\\d:\\d\\d.*, id ${id}\\) needs approval to enter ring world`)).waitFor()
    await see('2 tables.')
    await accessible('a release that waits')
    await link('flags').click()
    await click('Review and approve')
    await shows('thirty')
    await confirm('Approve')
    await see(`id ${id}) is complete`)
    await row(/Approved .* world/)
    assert.equal(await page.getByRole('row', { name: /(Passed|Promoted) .* canary/ }).count(), 1, 'the passes in the log')
    await link('Timeline').click()
    await row(/approved for ring world/)
    assert.equal(await page.getByRole('row', { name: /(passed|promoted) in ring canary/ }).count(), 1, 'the passes in the timeline')
    await page.goBack()

    // The rollback must not abort a release that its dialog has not shown.
    await click('Roll back…')
    await shows('thirty')
    await draft('forty')
    await release('Start', {}, 'Raise it again')
    await refused('Roll back', 'since your review')
    await see('New release “Raise it again”')
    await click('Roll back…')
    await shows('This also aborts release “Raise it again”')
    await page.getByLabel('Reach all rings at once').check()
    await page.getByLabel('Reason').fill('Too high')
    await accessible('a rollback')
    await confirm('Roll back')
    for (const name of ['flags@canary', 'flags@world']) {
      const { kvs } = await api('v1.KV/Range', { table: btoa(name), key: btoa('limit'), consistency: 'GLOBAL' })
      assert.equal(atob(kvs[0].value), 'ten', name)
    }
    await see(/Rollback “Too high” .* is complete/)

    await click('Review and release')
    await page.getByLabel('although it has failed before').check()
    await confirm('Start')
    assert.ok((await release('Abort')).releases.at(-1).isInsisted)
    await unstage()
  },

  async hotfix() {
    await stage('south', { hotfixKeys: [btoa('kill/')] })
    await draft('twenty')
    await release('Start', {}, 'Twenty')
    const keys = ['kill/search', 'kill/cart'].map(key => ({ key: btoa(key), value: btoa('on') }))
    const { log } = await release('Hotfix', { keys }, 'Outage')
    assert.deepEqual([log.at(-1).release, log.at(-1).ring], [undefined, undefined], "the hotfix's release and ring")
    await page.goto(`${url}#/releases/flags`)
    await row(/^Hotfix kill\/search, kill\/cart all .* Outage/)
    const active = page.getByRole('region', { name: 'Active hotfixes' })
    await active.getByRole('row', { name: 'kill/cart on' }).waitFor()
    await accessible('hotfixes')
    await release('Hotfix', { keys: [{ key: btoa('kill/cart') }], lift: true })
    await row('Hotfix lifted kill/cart all')
    assert.deepEqual(await active.getByRole('link').allInnerTexts(), ['kill/search'])
    await link('Timeline').click()
    await row('Hotfix flags: hotfix applied (kill/search, kill/cart)')
  },

  /** After the step `hotfix`. It leaves the release waiting for approval. */
  async unloadedChanges() {
    await release('Promote')
    await page.goto(`${url}#/releases/flags`)
    await row('Sites canary Pass')
    await drop('Diff')
    await click('Review and approve')
    await shows('This node is not responding')
    assert.ok(await dialog.getByRole('button', { name: 'Approve' }).isDisabled())
    await page.unrouteAll({ behavior: 'wait' })
    await dialog.getByRole('button', { name: 'Reload' }).click()
    await shows('twenty')
    await dialog.getByRole('button', { name: 'Approve', disabled: false }).waitFor()
    await confirm('Cancel')
  },

  /** After the step `unloadedChanges`, at a site that was cut off before the release was aborted. */
  async staleSite() {
    await page.goto(`${url}#/releases/flags`)
    await see('It is cut off from the leader site')
    await see('is the last that this site knows')
    await ring('world').getByText('north: unknown').waitFor()
    assert.equal(await count(/needs approval|not reporting|pending|Review and approve/), 0)
    assert.equal(await page.locator('main :is(.badge, .notice):is(.good, .bad)').filter({ visible: true }).count(), 0, 'verdicts')
    await accessible('the releases at a stale site')
    await link('Sites').click()
    await inProgress.getByText('is the last that this site knows').waitFor()
    for (const path of ['nodes', 'tables', 'tables/default/key/shared', 'log/default', 'timeline', 'backups', 'access']) {
      await page.goto(`${url}#/${path}`)
      await page.getByRole('heading', { level: 1 }).waitFor()
      assert.equal(await count('This site is stale, so its pages may lack the changes since'), 1, path)
    }
  },

  /** After the step `rules`. */
  async releaseRights() {
    await stage('east', { secondPerson: true, guards: { schemas: [{ schema: '{"type": "integer"}' }] } })
    await draft('"many"')
    await page.goto(`${url}#/releases/flags`)
    await signIn('carol', { read: true })
    await see('is complete')
    assert.equal(await offers('Review and release'), 0, 'without the right')

    await signIn('carol', { read: true, release: true })
    await click('Review and release')
    await page.getByLabel('although it violates a guard').check()
    await page.getByLabel('Message').fill('Secret plans')
    await confirm('Start')
    await see('The plan requires a second person to approve it')
    assert.equal(await offers('Review and approve'), 0, 'to the author')

    await link('Sites').click()
    await signIn('dave', { release: true })
    await inProgress.getByText(/Release from .* needs approval to enter ring canary/).waitFor()
    await link('flags').click()

    // An approval for the first ring must not count for the second.
    await click('Review and approve')
    await shows('into ring canary')
    await shows('Guard overridden')
    for (const step of ['Approve', 'Promote']) await release(step)
    await refused('Approve', 'since your review')
    await see('needs approval to enter ring world')
    await click('Review and approve')
    await confirm('Approve')
    await row(/Approved .* dave/)
    assert.doesNotMatch(await page.locator('body').innerText(), /Secret/)
  },
}
