// The releases of a staged table: rings, evidence, hotfixes, changes, the log, and buttons for the next steps.

import { call } from './api.js'
import { printable } from './bytes.js'
import { changeList } from './changes.js'
import { loader } from './loader.js'
import { keyName } from './names.js'
import { badge, button, command, element, notice, section, setText, table } from './page.js'
import { needsOtherApprover, releaseActions } from './release-actions.js'
import { hotfixKeys, isHotfixEvent, latestRelease, releaseHeadline, releaseName, subjectOf } from './release-text.js'
import { may } from './rights.js'
import { ringList } from './rings.js'
import { linkTo } from './routes.js'
import { checkIsStale } from './staleness.js'
import { time } from './text.js'
/** @import { ReleaseView } from './release-actions.js' */

const maxValueCharacters = 200

/** @param {string} name */
const capitalize = name => name[0] + name.slice(1).toLowerCase()

/**
 * A row's content is its key, so it is redrawn only when it changes.
 * @param {unknown} item
 */
const content = item => JSON.stringify(item)

/** @type {Partial<Record<v1ext.ReleaseVerdict, [Color, string]>>} */
const verdicts = { RELEASE_VERDICT_PASS: ['good', 'Pass'], RELEASE_VERDICT_FAIL: ['bad', 'Fail'] }

// Without a field, the value is the first of its enum.
/** @param {v1ext.Evidence} evidence */
const evidenceRow = ({ kind = 'SITES', ring = '', verdict, isPending, detail = '' }) =>
  [capitalize(kind), ring, isPending ? badge('late', 'Pending') : badge(...verdicts[verdict] ?? ['late', 'Unknown']), detail]

/** @param {v1ext.ReleaseEvent} event @param {v1ext.ReleaseStatus} status */
function logRow(event, status) {
  const { kind = 'PLANNED', timeMs, release, ring = '', author = '(automatic)', message = '' } = event
  const origin = [time(timeMs), author, message]
  if (isHotfixEvent(event)) return [kind === 'LIFTED' ? 'Hotfix lifted' : 'Hotfix', hotfixKeys(event), 'all', ...origin]
  return [capitalize(kind), release ? releaseName(status, release) : '', ring, ...origin]
}

/** @param {string} name @param {v1ext.Hotfix} hotfix */
function hotfixRow(name, { key, value }) {
  const link = element('a', { class: 'mono', href: linkTo(name, 'key', atob(key)) }, keyName(atob(key)))
  if (value === undefined) return [link, 'deleted']
  const text = printable(atob(value))
  return [link, element('code', {}, text.slice(0, maxValueCharacters), text.length > maxValueCharacters ? '…' : '')]
}

/** @param {v1ext.ReleaseStatus} status */
function describeOrigin(status) {
  const { message, author, rollbackTo } = latestRelease(status)
  return [
    message !== subjectOf(message) && message,
    author && `Started by ${author}`,
    needsOtherApprover(status) && 'The plan requires a second person to approve it',
    rollbackTo && `Returns to release ${releaseName(status, rollbackTo)}`,
  ].filter(Boolean).join(' · ')
}

/** @param {string} name @returns {Page} */
export function releases(name) {
  const metadata = element('p', { class: 'soft' })
  const headline = releaseHeadline()
  const overridden = notice('late')
  const actions = releaseActions(name, reload)
  const rings = ringList()
  const evidence = table('Evidence', [['Source'], ['Ring', 'wide'], ['Verdict'], ['Detail']], 'release')
  const evidenceSection = section('Evidence', evidence.node)
  const hotfixes = table('Active hotfixes', [['Key'], ['Value']])
  const hotfixSection = section('Active hotfixes',
    element('p', { class: 'soft' }, 'Releases leave these keys alone until you run ', command(`regatta release hotfix ${name} KEY --lift`),
      may('read', name) ? '.' : '. This list has only the keys that you may read.'),
    hotfixes.node)
  const log = table('Log',
    [['Event'], ['Release or keys'], ['Ring', 'wide'], ['Time', 'wide'], ['Author', 'wide'], ['Message']], 'release')
  const changes = element('div')
  const tabs = [button('This release', () => select(0)), button('Draft', () => select(1))]
  /** @type {Int64} */ let latest

  /** @param {number} index */
  function select(index) {
    tabs.forEach((tab, at) => tab.setAttribute('aria-pressed', String(at === index)))
    changes.replaceChildren(changeList(name, index === 0 ? { release: latest } : {}))
  }

  /** @param {AbortSignal} signal @returns {Promise<ReleaseView>} */
  async function fetch(signal) {
    const [status, isStale] = await Promise.all([call('regatta.v1ext.Releases/Status', { table: name }, { signal }), checkIsStale(name)])
    return { status, isStale }
  }

  /** @returns {Promise<ReleaseView | undefined>} */
  async function reload() {
    await page.reload()
    return page.visibleData()
  }

  /** @param {ReleaseView} view */
  function show(view) {
    const { status, isStale } = view
    const release = latestRelease(status)
    headline.show(status, isStale)
    setText(metadata, describeOrigin(status))
    overridden.show(release.overridden && `Guards were overridden: ${release.overridden.join('; ')}`)
    actions.show(view)
    rings.show(view)
    evidenceSection.hidden = isStale || !status.judgement?.evidence
    evidence.show(status.judgement?.evidence ?? [], content, evidenceRow)
    const active = status.hotfixes?.filter(hotfix => !hotfix.isLifted) ?? []
    hotfixSection.hidden = !active.length
    hotfixes.show(active, content, hotfix => hotfixRow(name, hotfix))
    log.show(status.log.toReversed(), content, event => logRow(event, status))
    if (latest === release.id) return
    latest = release.id
    select(0)
  }

  const page = loader({ fetch, show, interval: 1000 },
    element('div', { class: 'title bar' },
      element('div', {}, element('h1', {}, 'Releases of ', element('a', { href: linkTo(name) }, name)), metadata), actions.node),
    headline.node, overridden.node, section('Rings', rings.node), evidenceSection, hotfixSection,
    section('Changes', element('div', { class: 'card pane release' }, element('div', { class: 'tabs' }, ...tabs), changes)),
    section('Log', log.node))
  return { content: [page.node] }
}
