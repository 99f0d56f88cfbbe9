// The steps of console.mjs about which buttons a user gets. They run in this order, and turn access rules on.
import assert from 'node:assert/strict'
import { api, append, becomeRoot, click, confirm, count, link, open, page, put, row, see, shows, url } from './browser.mjs'
import { draft, release, stage, unstage } from './releases.mjs'

const writes =
  /^(Review and (save|release|approve)|Delete|Revert to this revision|New (key|table)|Abort release|Roll back…|Edit in the draft)$/
const offered = () => page.locator('main').locator('button, a').filter({ hasText: writes, visible: true }).allInnerTexts()

async function signInInfo(token) {
  const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) }
  return (await fetch(`${url}regatta.v1ext.Access/GetSignIn`, { method: 'POST', headers, body: '{}' })).json()
}

export const offerSteps = {
  /** After the step `staleSite`, at the leader site. */
  async offeredButtons() {
    await unstage()
    await stage('north', { hotfixKeys: [btoa('kill/')] })
    await becomeRoot()
    for (const rule of [
      { tables: 'default', read: true },
      { tables: 'default', prefix: btoa('mine/'), write: true },
      { tables: 'flags', prefix: btoa('kill/mine'), read: true },
    ]) await api('v1ext.Access/Grant', { who: 'erin', ...rule })
    const { token } = await api('v1ext.Access/CreateToken', { who: 'erin' })
    assert.deepEqual((await signInInfo(token)).rights.rules.map(rule => rule.who), ['erin', 'erin', 'erin'])
    const { rights, maxValueBytes } = await signInInfo()
    assert.deepEqual([rights, maxValueBytes], [undefined, undefined], 'what a stranger learns')

    for (const key of ['mine/key', 'other/key', 'other/key']) await put(key, '1')
    await page.goto('about:blank')
    await page.goto(`${url}#/tables`)
    await page.getByLabel('Token').fill(token)
    await confirm('Continue')
    await link('default').waitFor()
    assert.deepEqual(await offered(), [])
    await open('other/key')
    await see('You may only read this key')
    assert.deepEqual(await offered(), [])
    await click('History')
    await page.locator('summary', { hasText: 'Created' }).click()
    await page.getByRole('listitem').filter({ hasText: 'Created' }).getByText('is confirmed').waitFor()
    assert.deepEqual(await offered(), [])

    await open('mine/key')
    assert.deepEqual(await offered(), ['New key', 'Delete', 'Review and save'])
    await append('2')
    await put('mine/key', '3')
    await click('Review and save')
    await click('Save')
    await shows(/Revision \d+ is by root/)
    await confirm('Discard mine')
    await link('New key').click()
    await page.getByLabel('Name').fill('other/new')
    await see('You may not create a key with this name')
    await page.getByRole('button', { name: 'Review and save', disabled: true }).waitFor()

    await draft('twenty')
    await release('Start')
    await release('Promote')
    await release('Hotfix', { keys: ['kill/mine', 'kill/secret'].map(key => ({ key: btoa(key), value: btoa('on') })) })
    await page.goto(`${url}#/releases/flags`)
    await see('needs approval')
    await row('Hotfix kill/mine all')
    assert.deepEqual(await offered(), [])
    assert.equal(await count('secret'), 0, 'a hotfix that the user may not read')
  },

  /** During an upgrade, a node can lack the fields for rights and limits. Then the node's refusal tells the user. */
  async olderNode() {
    await page.route('**/GetSignIn', async route => {
      const json = await (await route.fetch()).json()
      await route.fulfill({ json: { ...json, rights: undefined, maxValueBytes: undefined } })
    })
    await page.reload()
    await click('Review and approve')
    await shows('To see the changes, you need the right to read')
    await click('Approve')
    await shows('may not release')
    await confirm('Cancel')

    await open('mine/key')
    for (const [bytes, reason] of [[3 << 20, 'it has 3,145,728 bytes'], [5 << 20, 'too large for this node']]) {
      await page.locator('[type=file]').setInputFiles({ name: 'big', mimeType: 'text/plain', buffer: Buffer.alloc(bytes) })
      await see('Binary data')
      await click('Review and save')
      await click('Save')
      await shows(reason)
      await confirm('Cancel')
    }
    await page.unrouteAll({ behavior: 'wait' })
  },
}
