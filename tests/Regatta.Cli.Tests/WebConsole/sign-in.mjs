// docs/how-to/sign-in.md with npm's oidc-provider, Chromium and two sites with TLS: node sign-in.mjs REGATTA EU US ISSUER
// The last three are the first of several free ports. Run by ConsoleTests.fs, next to the guide, its provider and their packages.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, statSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { chromium } from 'playwright-core'
import { provider } from './provider.mjs'

process.chdir(import.meta.dirname)
const [program, ...ports] = process.argv.slice(2)
const [eu, us] = ['eu', 'us'].map((name, index) => {
  const at = offset => `127.0.0.1:${+ports[index] + offset}`
  const [api, sites, rest] = [0, 1, 3].map(offset => `https://${at(offset)}`)
  return { name, api, sites, rest, raft: at(2), flags: `--endpoints ${api} --cacert ca.crt` }
})
const issuer = `http://127.0.0.1:${ports[2]}`
const guide = readFileSync('sign-in.md', 'utf8').replace('https://login.example.com', issuer).replace('https://eu.example.com:8443', eu.api)
const [settings, grant, signIn] = [...guide.matchAll(/```\w+\n(.*?)```/gs)].map(block => block[1])

const children = []
process.on('exit', () => children.forEach(child => child.kill('SIGKILL')))

/** Starts shell commands with a user's own configuration directory. */
function start(user, commands) {
  const env = { ...process.env, PATH: `${dirname(program)}:${process.env.PATH}`, XDG_CONFIG_HOME: `${process.cwd()}/${user}`, REGATTA_TIMEOUT: '60s' }
  for (const name of Object.keys(env).filter(name => /^REGATTA_TEST|_proxy$/i.test(name))) delete env[name]
  const child = spawn('bash', ['-ec', `exec 2>&1\n${commands}`], { env, stdio: ['ignore', 'pipe', 'inherit'] })
  children.push(child)
  let text = ''
  child.stdout.on('data', data => text += data)
  const ended = once(child, 'close').then(([code]) => ({ code, text }))
  async function prints(pattern) {
    while (!pattern.test(text)) assert.ok(Array.isArray(await Promise.race([once(child.stdout, 'data'), ended])), `no ${pattern} in: ${text}`)
    return text.match(pattern)
  }
  async function ends(succeeds, pattern = /^/) {
    assert.equal((await ended).code === 0, succeeds, `${commands}: ${text}`)
    assert.match(text, pattern)
  }
  return { prints, succeeds: pattern => ends(true, pattern), fails: pattern => ends(false, pattern), kill: (signal = 'SIGKILL') => child.kill(signal) && ended }
}

const regatta = (user, site, line) => start(user, `exec regatta ${line} ${site.flags}`)
const asRoot = (site, line) => regatta('root', site, `${line} --cert root.crt --key root.key`)
const saved = user => JSON.parse(readFileSync(`${user}/regatta/sign-ins.json`))[0]

function startNode(site, command) {
  site.node = start('node', `exec regatta ${command} --config node.yaml --site-name ${site.name} --data-dir ${site.name} \
    --api.address ${site.api} --replication.address ${site.sites} --rest.address ${site.rest} --raft.address ${site.raft} --etcd.listen , \
    --tls.cert 127.0.0.1.crt --tls.key 127.0.0.1.key --tls.ca ca.crt`)
  const ready = start('node', `until curl -fs --cacert ca.crt ${site.rest}/readyz; do sleep 0.2; done`).succeeds()
  return Promise.race([ready, site.node.succeeds()])
}

let server, lifetime = 3600

/** Alice is in as many groups as Entra ID puts into a token. */
async function startIssuer(more) {
  const groups = ['ops', ...Array.from({ length: 199 }, () => crypto.randomUUID())]
  const findAccount = (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups: sub === 'alice' ? groups : [] }) })
  server = provider(issuer, [`${eu.rest}/`, `${us.rest}/`], { findAccount, ttl: { IdToken: () => lifetime }, ...more }).listen(ports[2], '127.0.0.1')
  await once(server, 'listening')
}

const browser = await chromium.launch({ executablePath: execFileSync('which', ['chromium']).toString().trim() })
const click = (page, name) => page.getByRole('button', { name }).click()
const see = (page, text) => page.getByText(text).filter({ visible: true }).first().waitFor()

async function open(url) {
  const page = await browser.newPage({ ignoreHTTPSErrors: true })
  page.setDefaultTimeout(60_000)
  // The provider's pages ask for a web font.
  await page.route(wanted => wanted.hostname !== '127.0.0.1', route => route.abort())
  await page.goto(url)
  return page
}

async function enter(page, name) {
  await page.locator('[name=login]').fill(name)
  await page.locator('[name=password]').fill('any')
  await click(page, 'Sign-in')
  await click(page, 'Continue')
}

/** Confirms the code that a command prints, or declines it if there is no name. */
async function confirm(command, name) {
  const [, url, code] = await command.prints(/Open (\S+) in a browser, and confirm the code (\S+)\n/)
  const page = await open(url)
  await see(page, code)
  await click(page, name ? 'Continue' : 'Abort')
  if (name) await enter(page, name)
  return command
}

/** Makes the next command renew the token. */
const makeDue = user => writeFileSync(`${user}/regatta/sign-ins.json`, JSON.stringify([{ ...saved(user), 'renew-at': new Date(0) }]))
const follow = `follower --replication.leader-address ${eu.sites}`

const steps = {
  async 'the guide works, and neither the name root nor a declined code gives a right'() {
    writeFileSync('node.yaml', settings)
    await Promise.all([startIssuer(), start('root', 'regatta certs create --dir . --nodes 127.0.0.1 --site trial --clients root').succeeds()])
    await start('node', `regatta site init --data-dir ${eu.name} --admin root`).succeeds()
    await startNode(eu, 'leader --tables.names default')
    await start('root', `regatta context set root ${eu.flags} --cert root.crt --key root.key
      regatta access grant group:trial '*' follow,forward,promote; ${grant}`).succeeds()
    await Promise.all([
      startNode(us, follow),
      confirm(start('alice', signIn), 'alice').then(run => run.succeeds(/oidc:alice.*oidc:ops.*revision 1/s)),
      confirm(regatta('mallory', eu, 'login'), 'root').then(run => run.fails(/'oidc:root' \(no groups\), but no access rule/)),
      confirm(regatta('bob', eu, 'login')).then(run => run.fails(/access_denied/)),
    ])
    await regatta('mallory', eu, 'table list').fails(/no access rule names you/)
    await regatta('alice', eu, "kv get greeting --token ''").fails(/--token is empty/)
    await asRoot(eu, 'access token create oidc:alice').fails(/reserved for sign-in/)
    assert.equal(statSync('alice/regatta/sign-ins.json').mode & 0o77, 0)
  },

  async 'another site gets the token only after a login there, and forwards the identity'() {
    await regatta('alice', us, 'kv get greeting').fails(/identify yourself/)
    await regatta('alice', eu, `diff --to-endpoints ${us.api}`).fails(/you have not signed in at/)
    await (await confirm(regatta('alice', us, 'login'), 'alice')).succeeds(/oidc:alice/)
    await regatta('alice', us, 'kv put forwarded yes').succeeds()
    await regatta('alice', eu, 'kv history forwarded').succeeds(/oidc:alice/)
  },

  async 'concurrent commands use a refresh token only once'() {
    for (const commands of [3, 1]) {
      const before = saved('alice')['refresh-token']
      makeDue('alice')
      await Promise.all(Array.from({ length: commands }, () => regatta('alice', eu, 'kv get greeting').succeeds()))
      assert.notEqual(saved('alice')['refresh-token'], before)
    }
  },

  async 'a watch ends with its token, but commands that watch or wait for a lock renew theirs, as does the console'() {
    const page = await open(`${us.rest}/?code=stolen&state=guessed`)
    await see(page, 'was not started in this tab')
    await page.goto(`${us.rest}/#/tables/default/key/greeting`)
    await page.reload()
    const holder = asRoot(eu, 'lock door')
    await holder.prints(/door/)
    lifetime = 20
    await click(page, 'Sign in with 127.0.0.1')
    await enter(page, 'alice')
    await see(page, 'hello')
    assert.equal(page.url(), `${us.rest}/#/tables/default/key/greeting`)

    makeDue('alice')
    const renewing = regatta('alice', us, 'kv watch greeting --from-revision 1')
    await renewing.prints(/hello/)
    const waiter = regatta('alice', us, 'lock door')
    lifetime = 3600
    await regatta('bob', us, `kv watch greeting --from-revision 1 --token ${saved('alice')['id-token']}`).fails(/hello.*has expired/s)
    await asRoot(eu, 'kv put greeting renewed').succeeds()
    await renewing.prints(/renewed/)
    await holder.kill('SIGINT')
    await waiter.prints(/door\//)
    await Promise.all([renewing.kill(), waiter.kill()])
    await page.reload()
    await see(page, 'renewed')

    await click(page, 'Sign out')
    await click(page, 'Sign in with 127.0.0.1')
    await page.getByText('Cancel ]').click()
    await see(page, 'The identity provider refused the sign-in')
  },

  async 'tokens work without the issuer, after a restart and a promotion'() {
    server.close().closeAllConnections()
    await Promise.all([eu.node.kill(), us.node.kill()])
    await startNode(us, follow)
    await asRoot(us, 'site promote --force --old-leader-stopped --accept-loss --yes').succeeds()
    makeDue('alice')
    await regatta('alice', us, 'kv put promoted yes').succeeds()
    await asRoot(us, 'status').fails(/the keys of access.oidc-issuer cannot be updated/)
    await regatta('bob', us, 'login').fails(/cannot reach/)
  },

  async 'a new key replaces the old one, and signing out revokes the refresh token'() {
    // From now on the console has a client of its own with a secret, as at Google.
    const grant_types = ['refresh_token', 'urn:ietf:params:oauth:grant-type:device_code']
    await startIssuer({ clients: [
      { client_id: 'regatta', token_endpoint_auth_method: 'none', grant_types, response_types: [], redirect_uris: [] },
      { client_id: 'web', client_secret: 'published', token_endpoint_auth_method: 'client_secret_post', redirect_uris: [`${us.rest}/`] },
    ] })
    await (await confirm(regatta('bob', us, 'login'), 'alice')).succeeds(/oidc:alice/)
    await regatta('alice', us, 'kv get greeting').fails(/not signed with a key/)
    const body = new URLSearchParams({ grant_type: 'refresh_token', client_id: 'regatta', refresh_token: saved('bob')['refresh-token'] })
    await regatta('bob', us, 'login --logout').succeeds(/signed out/)
    await regatta('bob', us, 'kv get greeting').fails(/identify yourself/)
    assert.equal((await (await fetch(`${issuer}/token`, { method: 'POST', body })).json()).error, 'invalid_grant')
  },

  async 'the console signs in at a node whose API requires client certificates, also after a wrong account'() {
    await us.node.kill()
    await startNode(us, `${follow} --tls.client-auth true --access.oidc-console-client-id web --access.oidc-console-public-secret published`)
    // Not even a rule for everybody is shown to a stranger here.
    await asRoot(us, "access grant '*' public read").succeeds()
    await start('node', `curl -fs --cacert ca.crt --json {} ${us.rest}/regatta.v1ext.Access/GetSignIn`)
      .succeeds(/^(?!.*"rights":).*issuer/s)
    await asRoot(us, "access revoke '*' public").succeeds()
    const page = await open(`${us.rest}/#/tables/default`)
    await click(page, 'Sign in with 127.0.0.1')
    await enter(page, 'mallory')
    await see(page, 'no access rule names you')
    await click(page, 'Sign in with 127.0.0.1')
    await enter(page, 'alice')
    await see(page, 'promoted')
  },

  async 'an administrator who signs in can rebuild a site from a backup, and other users cannot'() {
    await asRoot(us, "access grant oidc:alice '*' admin").succeeds()
    await asRoot(us, 'backup create backups').succeeds()
    await us.node.kill()
    await start('node', 'regatta site init --data-dir rebuilt --admin oidc:alice').succeeds()
    await startNode({ ...eu, name: 'rebuilt' }, 'leader')
    await confirm(regatta('carol', eu, 'login'), 'alice').then(run => run.succeeds())
    await confirm(regatta('dave', eu, 'login'), 'dave').then(run => run.fails(/no access rule names you/))
    await regatta('carol', eu, 'backup restore backups --yes').succeeds()
    await regatta('carol', eu, 'kv get promoted').succeeds(/yes/)
    await regatta('carol', eu, 'access token create carol --ttl 30d').fails(/would outlive your own token/)
    await confirm(regatta('dave', eu, 'login'), 'dave').then(run => run.fails(/no access rule names you/))
  },
}

for (const [name, step] of Object.entries(steps)) {
  console.error(`step: ${name}`)
  await step()
}
await browser.close()
process.exit()
