// The steps of console.mjs about names, conflicts and large values. They run at a follower site.
import assert from 'node:assert/strict'
import {
  accessible, api, append, click, confirm, count, dialog, editor, holds, link, listed, open, page, put, save, see, shows, table, url,
} from './browser.mjs'

const upload = (name, bytes) => page.locator('[type=file]').setInputFiles({ name, mimeType: 'text/plain', buffer: Buffer.alloc(bytes) })

async function editDuringChange(mine, theirs) {
  await editor.fill(mine)
  await api('v1.KV/Put', { table, key: btoa('shared'), value: btoa(theirs) }, 'For the `sale`')
  await see('was changed while you were editing')
  await click('Review and save')
  await click('Save')
  await shows('For the `sale`')
}

export const editingSteps = {
  async oddNames() {
    for (const name of [' a b', 'a\tb', 'a  b', 'a b', 'a b ', 'a\xc2\xa0b', 'a\xe2\x80\x8b b']) await put(`spaces/${name}`, '')
    await page.goto(`${url}#/tables/default/folder/spaces/`)
    await see('7 items')
    assert.deepEqual(await listed(), ['␣a b', 'a\\u{9}b', 'a␣␣b', 'a b', 'a b␣', 'a\\u{a0}b', 'a\\u{200b} b'])
    await link('New key').click()
    await page.getByLabel('Name').fill('spaces/new ')
    await see('hard to see: spaces/new␣')
    await save('Create anyway')
    await page.getByRole('heading', { name: 'spaces/new␣' }).waitFor()
    await link('Log').click()
    await link('spaces/new␣').waitFor()
  },

  async conflict() {
    await put('shared', 'a\nb\nc')
    await open('shared')
    await editDuringChange('A\nb\nc', 'a\nb\nC')
    await accessible('the choices in a conflict')
    await confirm('Merge in the editor')
    await see('The editor now has your change together with this one')
    await save()
    await holds('shared', 'A\nb\nC')

    await editDuringChange('A\nmine\nC', 'A\ntheirs\nC')
    await confirm('Merge in the editor')
    await see('The two changes overlap')
    await page.getByRole('textbox', { name: 'Difference' }).getByText('theirs').waitFor()
    await accessible('a merge')
    await Promise.all([page.waitForEvent('dialog').then(question => question.dismiss()), click('Discard changes')])
    await editor.getByText('mine').waitFor()
    await Promise.all([page.waitForEvent('dialog').then(question => question.accept()), click('Discard changes')])
    await editor.getByText('theirs').waitFor()
  },

  async tooLarge() {
    await put('file', 'small')
    await open('file')
    for (const bytes of [(2 << 20) + 1, 5 << 20, 9 << 20]) {
      await upload('big.bin', bytes)
      await see(`big.bin is too large: it has ${bytes.toLocaleString('en')} bytes, and a value can have at most 2,097,152 bytes`)
    }
    assert.equal(await editor.innerText(), 'small')

    // The value has the largest size until the user types.
    await put('file', `${'x'.repeat(1023)}\n`.repeat(2048))
    await see('2.0 MiB')
    await page.getByText('big.bin').waitFor({ state: 'hidden' })
    await append('x')
    await click('Review and save')
    await see('The value is too large: it has 2,097,153 bytes')
    assert.equal(await dialog.count(), 0)

    // Only the leader site knows these errors. The table `default` allows etcd's longer keys.
    await api('v1.Tables/Create', { name: 'plain' })
    page.once('dialog', question => question.accept())
    await link('Tables').click()
    await link('plain').click()
    await link('New key').click()
    await page.getByLabel('Name').fill('k'.repeat(1025))
    await click('Review and save')
    await click('Create')
    await shows(/^The key is too large: it has 1,025 bytes/)
    await confirm('Cancel')
    await link('Tables').click()
    await click('New table')
    await page.getByLabel('Name').pressSequentially('default\n')
    await shows('exists')
    assert.equal(await count('leader error'), 0)
    await confirm('Cancel')
  },

  async largeYaml() {
    await put('large.yaml', Array.from({ length: 34_000 }, (_, at) => `setting-${100_000 + at}: 12345678\n`).join(''))
    // The editor does not wait for the check.
    const held = Promise.withResolvers()
    await page.route('**/syntax-worker.js', route => held.promise.then(() => route.continue()))
    await page.goto('about:blank')
    await open('large.yaml')
    await editor.getByText('setting-100000').waitFor()
    await see('Checking…')
    held.resolve()
    await see('Valid YAML')
    await page.unrouteAll({ behavior: 'wait' })
    await append('setting-100000: again')
    await see('Invalid YAML in line 34001')
    page.once('dialog', question => question.accept())
    await click('Discard changes')
  },
}
