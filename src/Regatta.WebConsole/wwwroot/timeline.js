// Elections, promotions and releases, and how far back the node knows them.

import { call } from './api.js'
import { loader } from './loader.js'
import { badge, element, notice, setText, table, twoLines } from './page.js'
import { hotfixKeys, isHotfixEvent, releaseName } from './release-text.js'
import { linkToReleases } from './routes.js'
import { count, exactTime } from './text.js'

const kinds = { election: 'Elections', promotion: 'Promotions', release: 'Releases' }
/** @type {Partial<Record<v1ext.ReleaseEvent.Kind, Color>>} */
const releaseColors = { ABORTED: 'bad', STUCK: 'bad', HELD: 'late', PAUSED: 'late', INTERRUPTED: 'late', HOTFIXED: 'late' }
/** @type {Partial<Record<v1ext.ReleaseEvent.Kind, string>>} */
const tableEventLabels = { PLANNED: 'release plan set', HOTFIXED: 'hotfix applied', LIFTED: 'hotfix lifted' }

/** @param {v1ext.LeaderElection} election */
function electionCells({ leader, tables, moreTables }) {
  const names = [...tables.map(name => name === '$catalogue' ? 'the catalogue' : name),
    ...moreTables ? [count(moreTables, 'more table')] : []]
  return [badge('soft', 'Election'), `Node ${leader} became the leader of ${new Intl.ListFormat('en').format(names)}`]
}

/** @param {v1ext.SitePromotion} promotion */
const promotionCells = ({ site, isForced }) =>
  [badge(isForced ? 'bad' : 'late', 'Promotion'),
    twoLines(`${site} became the leader site`, isForced ? 'Forced promotion' : 'Planned handover')]

/** @param {string} name @param {v1ext.ReleaseEvent} event @param {v1ext.TimelineEvent[]} all */
function releaseCells(name, event, all) {
  const { kind = 'PLANNED', release, rollbackTo, ring, author = 'automatic', message } = event
  const log = all.filter(other => other.table === name).map(other => other.release)
  const keys = hotfixKeys(event)
  const where = ring ? ` ${kind === 'APPROVED' ? 'for' : 'in'} ring ${ring}` : ''
  const step = tableEventLabels[kind]
    ?? `${rollbackTo ? 'rollback' : 'release'} ${releaseName({ log }, release)} ${kind.toLowerCase()}${where}`
  return [badge(releaseColors[kind] ?? 'good', isHotfixEvent(event) ? 'Hotfix' : 'Release'),
    twoLines(element('span', {}, element('a', { href: linkToReleases(name) }, name), `: ${step}${keys && ` (${keys})`}`),
      [author, message].filter(Boolean).join(' · '))]
}

/** @param {v1ext.TimelineEvent} event @param {v1ext.TimelineEvent[]} all */
const row = ({ timeMs, election, promotion, release, table }, all) =>
  [exactTime(timeMs), ...election ? electionCells(election) : promotion ? promotionCells(promotion) : releaseCells(table, release, all)]

/** @returns {Page} */
export function timeline() {
  const coverage = element('p', { class: 'soft' })
  const gaps = notice('late')
  const kind = element('select', { onchange: () => show() },
    ...Object.entries({ '': 'All events', ...kinds }).map(([value, text]) => element('option', { value }, text)))
  const rows = table('Timeline', [['Time', 'tight'], ['Kind', 'tight'], ['Event']], 'stacked')
  const empty = element('p', { class: 'empty', hidden: true }, 'This node knows of no such events.')
  /** @type {v1ext.TimelineEvent[]} */ let all = []

  function show() {
    const found = all.filter(event => !kind.value || kind.value in event)
    rows.show([...found.entries()], ([at]) => found.length - at, ([, event]) => row(event, all))
    empty.hidden = found.length > 0
  }

  /** @param {v1ext.TimelineResponse} reply */
  function showReply({ events = [], nodeId, electionsSinceMs, lacksOlderPromotions, unreadTables }) {
    setText(coverage, `Elections: the new leaders that node ${nodeId} has seen at this site since ${exactTime(electionsSinceMs)}. `
      + 'Promotions and releases: those that have reached this node, up to 200 release steps and 100 per table. '
      + 'The audit log says who promoted a site.')
    gaps.show([lacksOlderPromotions && 'Older promotions may be missing.',
      unreadTables && `This node cannot read ${unreadTables.join(', ')}, so releases may be missing.`].filter(Boolean).join(' '))
    all = events
    show()
  }

  const page = loader({ fetch: signal => call('regatta.v1ext.Site/Timeline', {}, { signal }), show: showReply, interval: 3000 },
    element('div', { class: 'bar apart' }, element('h1', {}, 'Timeline'), element('label', { class: 'inline' }, 'Show', kind)),
    coverage, gaps.node, rows.node, empty)
  return { content: [page.node] }
}
