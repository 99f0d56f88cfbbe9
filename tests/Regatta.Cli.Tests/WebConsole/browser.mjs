// The browser, and the shorthands of the steps of console.mjs.
import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { chromium } from 'playwright-core'

export const [url, ...chosen] = process.argv.slice(2)
export const browser = await chromium.launch({ executablePath: '/usr/bin/chromium', args: ['--no-sandbox'] })
export const page = await browser.newPage()
page.setDefaultTimeout(60_000)
export const errors = []
const expectedError = /status of (40[0139]|429)|ERR_CONNECTION_RESET/
page.on('console', message => message.type() === 'error' && !expectedError.test(message.text()) && errors.push(message.text()))
page.on('pageerror', error => errors.push(error.stack))

export const table = btoa('default')
export let rootToken

export async function api(method, request, message) {
  const headers = { 'content-type': 'application/json', 'connect-timeout-ms': 60_000, ...(rootToken && { authorization: `Bearer ${rootToken}` }) }
  if (message) headers['regatta-message'] = encodeURIComponent(message)
  const reply = await fetch(`${url}regatta.${method}`, { method: 'POST', headers, body: JSON.stringify(request) })
  const body = await reply.json()
  assert.ok(reply.ok, body.message)
  return body
}

// Keys and values have one character for each byte.
export const put = (key, value, more) => api('v1.KV/Put', { table, key: btoa(key), value: btoa(value), ...more })
export const record = async key => (await api('v1.KV/Range', { table, key: btoa(key), consistency: 'GLOBAL' })).kvs?.[0]
export const holds = async (key, value) => assert.equal((await record(key)).value, btoa(value), key)

export const see = text => page.getByText(text).filter({ visible: true }).first().waitFor()
export const link = name => page.getByRole('link', { name, exact: true })
export const click = name => page.getByRole('button', { name, exact: true }).click()
export const row = name => page.getByRole('row', { name }).first().waitFor()
export const dialog = page.getByRole('dialog')
export const shows = text => dialog.getByText(text).filter({ visible: true }).first().waitFor()
export const closed = () => page.locator('dialog').waitFor({ state: 'detached' })
export const count = text => page.getByText(text).filter({ visible: true }).count()
export const offers = name => page.getByRole('button', { name, exact: true }).count()
export const editor = page.getByRole('textbox', { name: 'Value' })
export const listed = () => page.getByRole('list', { name: 'Keys' }).getByRole('link').allInnerTexts()

export async function open(key) {
  await page.goto(`${url}#/tables/default/key/${key}`)
  await page.getByRole('heading', { name: key, exact: true }).waitFor()
}

export async function append(text) {
  await editor.press('Control+End')
  await page.keyboard.type(text)
}

export async function confirm(name) {
  await dialog.getByRole('button', { name, exact: true }).click()
  await closed()
}

export async function save(verb = 'Save') {
  await click('Review and save')
  await confirm(verb)
}

/** Calls of this method do not reach the node. */
export const drop = method => page.route(`**/${method}`, route => route.abort('connectionreset'))

/** The node executes a write, but the connection breaks before the reply. From then on, a read method fails too. */
export const loseReply = (write, read) => page.route(`**/${write}`, async route => {
  await drop(read)
  await route.fetch()
  await route.abort('connectionreset')
})

const axe = await readFile(new URL('./node_modules/axe-core/axe.min.js', import.meta.url), 'utf8')

/** The page breaks no accessibility rule and needs no horizontal scrolling, neither dark on a phone nor light on a desktop. */
export async function accessible(where) {
  if (await page.evaluate(() => !globalThis.axe)) await page.evaluate(axe)
  for (const [colorScheme, width] of [['dark', 360], ['light', 1280]]) {
    await page.emulateMedia({ colorScheme })
    await page.setViewportSize({ width, height: 800 })
    const { violations } = await page.evaluate(() => globalThis.axe.run({ preload: false, resultTypes: ['violations'] }))
    assert.deepEqual(violations.map(one => `${one.id}: ${one.nodes[0].html}`), [], `${where}, ${colorScheme}`)
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth) <= width, `${where} fits into ${width} pixels`)
  }
}

/** Turns access rules on. From then on, `api` calls as root. */
export async function becomeRoot() {
  rootToken = (await api('v1ext.Access/CreateToken', { who: 'root' })).token
  await api('v1ext.Access/Grant', { who: 'root', tables: '*', admin: true })
}
