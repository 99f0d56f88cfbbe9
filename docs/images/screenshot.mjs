// The browser's part of docs/images/screenshot: node screenshot.mjs URL LOAD_SECONDS DIRECTORY
import { setTimeout } from 'node:timers/promises'
import { chromium } from 'playwright-core'

const [url, seconds, directory] = process.argv.slice(2)

async function call(method, request, message) {
  const headers = { 'content-type': 'application/json', 'connect-timeout-ms': 60_000, ...(message && { 'regatta-message': encodeURIComponent(message) }) }
  const reply = await fetch(`${url}regatta.${method}`, { method: 'POST', headers, body: JSON.stringify(request) })
  const text = await reply.text()
  if (!reply.ok) throw new Error(text)
}

const kv = (method, table, key, value, message) =>
  call(`v1.KV/${method}`, { table: btoa(table), key: btoa(key), value: value && btoa(value) }, message)

const payments = (timeoutMs, attempts) => JSON.stringify({
  endpoint: 'https://pay.example.com/v2', timeoutMs, retry: { attempts, backoffMs: 200 }, currencies: ['EUR', 'USD', 'SGD'], strongAuth: true,
}, null, 2)

for (const [key, value, message] of [
  ['checkout/limits.yaml', 'cart:\n  items: 100\nrequestsPerMinute: 600\n'],
  ['checkout/log-level', 'info'],
  ['checkout/shipping.json', '{"freeAbove": 50}'],
  ['checkout/regions/eu.yaml', 'currency: EUR\n'],
  ['checkout/templates/receipt.txt', 'Thank you for your order.\n'],
  ['checkout/payments.json', payments(2000, 2), 'Move to the new payment API'],
  ['checkout/payments.json', payments(2000, 3), 'Retry once more'],
  ['checkout/payments.json', payments(3500, 3), 'Allow for slow banks'],
]) await kv('Put', 'config', key, value, message)

async function load(signal) {
  for (let second = 0; !signal.aborted; second++) {
    const calls = (number, make) => Array.from({ length: number }, (_, index) => make(`backends/${index}`))
    await Promise.all([
      setTimeout(1000),
      ...calls(30 + 12 * Math.sin(second / 35) + 6 * Math.sin(second / 8), key => kv('Range', 'routes', key)),
      ...calls(4 + 2 * Math.cos(second / 20), key => kv('Put', 'routes', key, `${second}`)),
    ])
  }
}

const browser = await chromium.launch({ executablePath: process.env.CHROME_PATH })
const page = await browser.newPage({ viewport: { width: 1200, height: 780 }, deviceScaleFactor: 1.5, locale: 'en-GB' })

// The browser has started, so it does not disturb the graphs. The load lasts until their picture is taken.
const stopLoad = new AbortController()
const loading = load(stopLoad.signal)
await setTimeout(seconds * 1000)
await page.goto(url)
await page.getByText('All 3 sites are healthy').waitFor()
await page.screenshot({ path: `${directory}/console.png`, fullPage: true })
stopLoad.abort()
await loading

await page.goto(`${url}#/tables/config/key/checkout/payments.json`)
await page.getByText('is confirmed at 3 of 3 sites').waitFor()
await page.screenshot({ path: `${directory}/console-editor.png`, fullPage: true })
await page.setViewportSize({ width: 1200, height: 420 })
await page.goto(`${url}#/nodes`)
await page.getByText('3 of 3 nodes are up').waitFor()
await page.screenshot({ path: `${directory}/console-nodes.png`, fullPage: true })

const rings = [
  { name: 'canary', sites: ['singapore'], bakeMs: 600_000 }, { name: 'america', sites: ['virginia'], bakeMs: 1_800_000 }, { name: 'world', approve: true },
]
await call('v1ext.Releases/Init', { table: 'config', plan: { rings, thresholds: { minReaders: 0 } } })
await kv('Put', 'config@draft', 'checkout/limits.yaml', 'cart:\n  items: 100\nrequestsPerMinute: 900\n')
await call('v1ext.Releases/Start', { table: 'config' }, 'Raise the rate limit')
// The editor lays out only what is in the viewport.
await page.setViewportSize({ width: 1200, height: 1100 })
await page.goto(`${url}#/releases/config`)
for (const text of ['is baking', '900']) await page.getByText(text).first().waitFor()
await page.screenshot({ path: `${directory}/console-release.png`, fullPage: true })
await browser.close()
