// Runs `regatta dev` for tests. See docs/how-to/testing.md.
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { promisify } from 'node:util'

/** Runs one node for each site. The first is the leader site. */
export async function startDev(...sites) {
  const directory = await mkdtemp(join(tmpdir(), 'regatta-'))
  const options = ['--sites', sites.join(','), '--nodes', '1', '--base-port', '0', '--data-dir', directory, '-o', 'json']
  const child = spawn('regatta', ['dev', ...options], { stdio: ['ignore', 'pipe', 'inherit'] })
  const closed = new Promise(resolve => child.on('close', resolve))

  async function stop() {
    child.kill('SIGKILL')
    await closed
    await rm(directory, { recursive: true })
  }

  /** Makes a site 'down', 'cut' or 'up', or delays it, as with '150ms'. */
  async function set(site, state) {
    await promisify(execFile)('regatta', ['dev', 'set', site, state, '--data-dir', directory], { timeout: 120_000 })
  }

  try {
    const nodes = await readNodes(child)
    return { directory, sites: Object.fromEntries(nodes.map(node => [node.site, node])), set, stop }
  } catch (error) {
    await stop()
    throw error
  }
}

async function readNodes(child) {
  await once(child, 'spawn')
  for await (const line of createInterface({ input: child.stdout, signal: AbortSignal.timeout(120_000) })) return JSON.parse(line)
  throw new Error('`regatta dev` did not get ready; see its messages above')
}
