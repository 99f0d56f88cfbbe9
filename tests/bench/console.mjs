// The browser's part of tests/bench/console: node console.mjs URL SITES PID_TO_PAUSE DIRECTORY
import { chromium } from 'playwright-core'

const [url, sites, pid, pictures] = process.argv.slice(2)
const browser = await chromium.launch({ executablePath: process.env.CHROME_PATH })
const page = await browser.newPage({ viewport: { width: 1280, height: 800 } })
page.setDefaultTimeout(180_000)
await page.addInitScript(() => {
  globalThis.blocked = []
  new PerformanceObserver(tasks => globalThis.blocked.push(...tasks.getEntries().map(task => task.duration))).observe({ type: 'longtask' })
})

/** Does something, and then watches the page refresh itself for ten seconds. */
async function measure(name, action) {
  const began = performance.now()
  await action()
  const took = Math.round(performance.now() - began)
  await page.waitForTimeout(10_000)
  const blocked = await page.evaluate(() => globalThis.blocked.splice(0))
  console.log(`${name}: shown after ${took} ms; tasks over 50 ms: ${blocked.join(', ') || 'none'}`)
  await page.screenshot({ path: `${pictures}/${name}.png` })
}

await measure('sites', async () => {
  await page.goto(url)
  await page.getByText(`All ${sites} sites are healthy`).waitFor()
})
await measure('behind', async () => {
  process.kill(Number(pid), 'SIGSTOP')
  await page.getByText(`needs attention: site-${sites}`).waitFor()
})
await page.emulateMedia({ colorScheme: 'dark' })
await page.setViewportSize({ width: 390, height: 800 })
await page.screenshot({ path: `${pictures}/phone.png` })
await page.setViewportSize({ width: 1280, height: 800 })
await measure('tables', async () => {
  await page.getByRole('link', { name: 'Tables' }).click()
  await page.locator('a[href$="table-0001"]').waitFor()
})
await measure('filter', async () => {
  await page.locator('#filter').pressSequentially('table-002')
  await page.locator('a[href$="table-0001"]').waitFor({ state: 'detached' })
})
await browser.close()
