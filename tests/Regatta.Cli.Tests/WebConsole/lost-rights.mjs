// The steps of console.mjs in which a user loses a token or a right while a page is open. They run in this order, at a new site.
import assert from 'node:assert/strict'
import { api, append, becomeRoot, click, confirm, dialog, editor, holds, open, page, put, save, see, url } from './browser.mjs'

const admin = { tables: '*', admin: true }
const teamA = { tables: 'default', prefix: btoa('team-a/'), read: true, write: true }
const grant = (who, rule) => api('v1ext.Access/Grant', { who, ...rule })
const revoke = (who, rule) => api('v1ext.Access/Revoke', { who, ...rule })
const deleteTokens = who => api('v1ext.Access/DeleteTokens', { who })

/** Also finds hidden text, and that of editors. */
const keeps = async text => await page.getByText(text).count() > 0

async function expectCleared(reason, what) {
  await see(reason)
  assert.equal(await keeps(/classified|insider/), false, `${what}: ${await page.locator('main').textContent()}`)
  assert.equal(await page.locator('dialog:not([aria-label="Sign in"])').count(), 0, `${what}: a dialog`)
}

async function signIn(who) {
  await page.getByLabel('Token').fill((await api('v1ext.Access/CreateToken', { who })).token)
  await confirm('Continue')
  await page.locator('#user').getByText(who).waitFor()
}

/** Each opens a view that shows something classified, and does not ask for it again by itself. */
const views = {
  async 'a watched folder'() {
    await page.goto(`${url}#/tables/default/folder/team-b/`)
    await page.getByLabel('Watch this folder').check()
    await see('Watching')
    await put('team-b/classified', 'classified 2')
    await see('= classified 2')
  },
  async 'a search'() {
    await page.goto(`${url}#/tables/default`)
    await page.getByRole('searchbox').fill('sified')
    await see('team-b/classified')
  },
  async 'the log'() {
    await page.goto(`${url}#/log/default`)
    await see('classified')
  },
  async 'the rules'() {
    await page.goto(`${url}#/access`)
    await see('insider')
  },
  async 'a review'() {
    await open('team-b/key')
    await click('Delete')
    await dialog.getByText('classified').waitFor()
  },
}

export const lostRightSteps = {
  async firstRule() {
    await put('team-a/key', 'ours')
    for (const key of ['team-b/key', 'team-b/classified']) await put(key, 'classified')
    await views['the log']()
    await becomeRoot()
    await expectCleared('Sign in to see this page', 'the first rule')
    for (const who of ['insider', 'boss', 'alice']) await grant(who, teamA)
    await grant('boss', admin)
    await signIn('boss')
  },

  async lostRights() {
    for (const [name, show] of Object.entries(views)) {
      await show()
      await revoke('boss', admin)
      await expectCleared('Your access rules have changed', `${name}, without the rule`)
      await deleteTokens('boss')
      await grant('boss', admin)
      await signIn('boss')

      await show()
      await deleteTokens('boss')
      await expectCleared('You were signed out', `${name}, without the token`)
      assert.equal(await page.locator('#user').textContent(), '', 'the header')
      await signIn('boss')
    }

    // A change of somebody else's rights leaves the page alone.
    await views['a review']()
    await grant('insider', admin)
    for (let check = 0; check < 2; check++) await page.waitForResponse(/GetSignIn/)
    await confirm('Cancel')
  },

  async nextUser() {
    await append(' draft')
    await deleteTokens('boss')
    await expectCleared('You were signed out', 'an editor')
    await signIn('alice')
    await expectCleared('may not', 'the next user')

    // Nor does the next user get the text if they may read the key.
    await open('team-a/key')
    await append(' draft')
    await deleteTokens('alice')
    await signIn('boss')
    await editor.getByText('ours').waitFor()
    assert.equal(await keeps('draft'), false, "somebody else's unsaved text")
  },

  async unsavedEdit() {
    await open('team-b/key')
    await append('!')
    await deleteTokens('boss')
    await see('You were signed out')
    await confirm('Cancel')
    await expectCleared('Sign in to see this page', 'an editor with unsaved text')
    await put('team-b/key', 'newer')
    await click('Sign in')
    await signIn('boss')
    await see('This key was changed while you were editing it')
    await save()
    await holds('team-b/key', 'classified!')

    await page.goto(`${url}#/tables/default/new/team-b/`)
    await page.getByLabel('Name').fill('team-b/new')
    await append('text')
    await deleteTokens('boss')
    await signIn('boss')
    await save('Create')
    await holds('team-b/new', 'text')
  },
}
