// What a user does in the console, in Debian's Chromium: node console.mjs STEP URL. Run by ConsoleTests.fs, with playwright-core and axe-core beside it.
import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { chromium } from 'playwright-core'

const [step, url] = process.argv.slice(2)
const browser = await chromium.launch({ executablePath: '/usr/bin/chromium', args: ['--no-sandbox'] })
const context = await browser.newContext({ bypassCSP: true })
context.setDefaultTimeout(30_000)
const page = await context.newPage()
const errors = []
page.on('console', message => message.type() === 'error' && errors.push(message.text()))
page.on('pageerror', error => errors.push(error.message))

const headline = text => page.locator('h1', { hasText: text }).waitFor()
const axe = await readFile(new URL('./node_modules/axe-core/axe.min.js', import.meta.url), 'utf8')

/** No rule for accessibility is broken, in light and dark. */
async function accessible(where) {
  for (const colorScheme of ['light', 'dark']) {
    await page.emulateMedia({ colorScheme })
    await page.evaluate(axe)
    const { violations } = await page.evaluate(() => globalThis.axe.run())
    assert.deepEqual(violations.map(one => `${one.id}: ${one.nodes[0].html}`), [], `${where}, ${colorScheme}`)
  }
}

const steps = {
  async together() {
    await page.goto(url)
    await headline('All 2 sites are up to date')
    assert.deepEqual(await page.getByText('leader site', { exact: true }).evaluateAll(all => all.map(one => one.checkVisibility())), [true, false], 'the first one leads')
    await accessible('sites')
    await page.getByRole('link', { name: 'Nodes' }).click()
    await page.getByRole('rowheader', { name: '1 (' }).waitFor()
    await accessible('nodes')
    await page.getByRole('link', { name: 'Tables' }).click()
    await page.getByRole('link', { name: 'default' }).waitFor()
    await accessible('tables')
    await page.getByRole('link', { name: 'default' }).click()

    // By keyboard alone: to the filter, to the second key, and open it.
    await page.getByRole('button', { name: 'menu/tea' }).waitFor()
    await page.keyboard.press('Control+k')
    await page.keyboard.type('menu/')
    await page.getByRole('button', { name: 'other' }).waitFor({ state: 'detached' })
    await page.keyboard.press('Tab')
    await page.keyboard.press('ArrowDown')
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: 'History' }).waitFor()
    assert.equal(await page.locator('pre').innerText(), '{\n  "price": 9007199254740993,\n  "to": []\n}')
    assert.equal(await page.getByRole('region', { name: 'Chosen key' }).getByRole('listitem').count(), 2, 'its history')
    await accessible('keys')

    await page.getByLabel('Show them as they come').check()
    const changes = page.getByRole('list', { name: 'Changes' })
    // The watch may begin after the first write.
    for (let number = 0; await changes.getByRole('listitem').count() === 0; number++) {
      await page.evaluate(async value => (await import('/console/api.js')).call('regatta.v1.KV/Put', { table: btoa('default'), key: btoa('live'), value: btoa(value) }), `${number}`)
    }
    await changes.getByText(/live = \d/).first().waitFor()
  },

  async alone() {
    await page.goto(url)
    await page.getByRole('listitem').filter({ hasText: 'south' }).getByText('Behind.').waitFor()
    await page.getByText('waiting for the leader site, which does not answer').waitFor()
    await accessible('a site that is behind')

    // The node has lost contact with its own site. Then it hangs.
    const sites = '**/regatta.v1ext.Site/Sites'
    await page.route(sites, async route => {
      const json = await (await route.fetch()).json()
      await route.fulfill({ json: { sites: json.sites.map(site => ({ ...site, ageMs: '60000' })) } })
    })
    await page.getByRole('listitem').filter({ hasText: 'south' }).getByText('No majority.').waitFor()
    await page.getByRole('listitem').filter({ hasText: 'north' }).getByText('Not known.').waitFor()
    await page.route(sites, () => {})
    await page.getByText('This node does not answer.').waitFor()
    assert.equal(await page.locator('h1').isVisible(), false, 'nothing of the last answer is shown')
  },
}

await steps[step]()
assert.deepEqual(errors, [])
await browser.close()
console.log('done')
