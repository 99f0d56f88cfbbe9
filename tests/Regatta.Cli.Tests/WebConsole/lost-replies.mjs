// The steps of console.mjs in which the reply to a write does not arrive.
import assert from 'node:assert/strict'
import {
  accessible, api, append, click, closed, confirm, dialog, drop, editor, holds, loseReply, open, page, put, record, see, shows, url,
} from './browser.mjs'
import { draft, release, stage, unstage } from './releases.mjs'

const unknown = 'The outcome is unknown'
const deniesChange = async () => /nothing was/i.test(await dialog.innerText())

/** Confirms a dialog whose write is applied. The console cannot see that until it can read again. */
async function confirmWithoutReply(verb, write, read) {
  await loseReply(write, read)
  await dialog.getByRole('button', { name: verb, exact: true }).click()
  await shows(unknown)
  await shows('cannot look for the change')
  assert.equal(await deniesChange(), false, verb)
}

async function findsOut(verb, write, read) {
  await confirmWithoutReply(verb, write, read)
  await page.unrouteAll({ behavior: 'wait' })
  await closed()
}

export const lostReplySteps = {
  async lostReplies() {
    await put('lost', 'one')
    await open('lost')
    await append(' more')
    await click('Review and save')
    await findsOut('Save', 'Txn', 'Range')
    await holds('lost', 'one more')
    await see('Saved. Revision')

    await click('Delete')
    await findsOut('Delete', 'Txn', 'Range')
    assert.equal(await record('lost'), undefined)
    await page.locator('summary', { hasText: 'Created' }).click()
    await click('Revert to this revision')
    await findsOut('Revert', 'Revert', 'Range')
    await holds('lost', 'one')

    // This time the request is lost, and then somebody else writes.
    await editor.fill('mine')
    await click('Review and save')
    await drop('Txn')
    await click('Save')
    await shows(unknown)
    await shows('cannot be seen at this site so far')
    await accessible('an unknown outcome')
    await page.unrouteAll({ behavior: 'wait' })
    await put('lost', 'theirs')
    await click('Save')
    await shows('The outcome of your earlier attempt is still unknown')
    assert.equal(await deniesChange(), false, 'a conflict after a lost request')
    await confirm('Discard mine')

    await page.goto(`${url}#/tables`)
    await click('New table')
    await page.getByLabel('Name').fill('lost')
    await findsOut('Create', 'Create', 'Status')
    await page.getByRole('heading', { name: 'lost' }).waitFor()
    await page.goto('about:blank')
    await api('v1.Tables/Delete', { name: 'lost' })
  },

  async lostReleaseReplies() {
    await stage('south')
    await draft('twenty')
    await page.goto(`${url}#/releases/flags`)
    await click('Review and release')
    await confirmWithoutReply('Start', 'Start', 'Status')
    // The node refuses the second attempt with the words "nothing was changed".
    await page.unroute('**/Start')
    await click('Start')
    await shows('The outcome of your earlier attempt is still unknown')
    assert.equal(await deniesChange(), false, 'the second attempt')
    await page.unrouteAll({ behavior: 'wait' })
    await closed()

    await release('Promote')
    await click('Review and approve')
    await findsOut('Approve', 'Approve', 'Status')
    await see('is complete')
    await click('Roll back…')
    await page.getByLabel('Reach all rings at once').check()
    await findsOut('Roll back', 'Rollback', 'Status')
    await see(/^Rollback .* is complete/)

    await draft('thirty')
    await release('Start', {}, 'Thirty')
    await see('New release “Thirty”')
    await click('Abort release')
    await findsOut('Abort', 'Abort', 'Status')
    await see('was aborted')
    await unstage()
  },
}
