// Which site is behind, and why?

import { call } from './api.js'
import { graphs } from './graphs.js'
import { button, element, list, searchBox, write } from './page.js'
import { count, duration, size } from './text.js'
import { arrange, link, pathFrom, tally } from './tree.js'

const pageSize = 12
const overdueAfter = 5000
const silentAfter = 10_000

/** What replication does with a table, as the end of a sentence that begins with the number of tables. */
const doing = {
  CATCHING_UP: 'catching up',
  SNAPSHOT: 'catching up from a snapshot, because the site was offline for too long',
  LEADER_BEHIND: 'ahead of the leader site, which was restored from an older backup',
  FENCED: 'not replicated any more: the leader site has another history. `regatta table adopt` takes its state',
  LEADER_UNREACHABLE: 'waiting for the leader site, which is not responding',
  REFUSED: 'refused by the leader site',
  ELSEWHERE: 'waiting for a node that replicates them',
  FOLLOWING: 'lagging, although replication works: the leader site or the link is slow',
}

const isSilent = site => !(site.ageMs <= silentAfter)

/** Whether a site reports that none of its tables can reach the leader site. */
const lacksLeaderSite = site => !isSilent(site) && site.lateTables >= (site.tables ?? 0)
  && site.stalest.every(table => table.following.state === 'LEADER_UNREACHABLE')

/** A site's late tables. The catalogue is replicated like a table, but users do not count it as one. */
function lateTablesOf({ stalest = [], lateTables = 0 }) {
  const listed = stalest.filter(table => table.name !== '$catalogue')
  return { listed, total: lateTables - (stalest.length - listed.length) }
}

/** How bad it is (0: good, 1: late, 2: broken), in a word, and why. `all` begins with the site of this node. */
function judge(site, all, isPartial) {
  const [own] = all
  const silentRelayOf = below => all.find(one => one.id === below.upstream && !one.leads && isSilent(one))
  if (site === own && site.ageMs === undefined) return { level: 1, word: 'Unknown', why: 'This site is starting, or has no majority.' }
  if (site === own && site.ageMs > silentAfter) return { level: 2, word: 'No majority', why: `This node has had no contact with a majority of its site for ${duration(site.ageMs)}.` }
  // Reports of other sites come through the leader site, and through the node that leads this one.
  const isNear = () => site.leads ? !silentRelayOf(own) : site.id === own.upstream
  const isCutOff = () => !own.leads && (isPartial || !all.some(one => one.leads && !isSilent(one)))
  if (site !== own && isSilent(site) && (isSilent(own) || isCutOff() && !isNear())) {
    return { level: 1, word: 'Unknown', why: 'No reports reach this node. Open the console of another site.' }
  }
  const relay = isSilent(site) && !isNear() && silentRelayOf(site)
  if (relay) return { level: 1, word: 'Unknown', why: `Its upstream ${relay.name} is silent.`, isBehindSilentRelay: true }
  if (site.ageMs === undefined) return { level: 2, word: 'Silent', why: 'It has not reported since the site of this node started: it is down, or cut off.' }
  if (isSilent(site)) return { level: 2, word: 'Silent', why: `Its last report came ${duration(site.ageMs)} ago: it is down, or cut off.` }
  if (site.leads && lacksLeaderSite(own)) return { level: 2, word: 'Unreachable', why: `It does not answer ${own.name}.`, isOutdated: true }
  const missing = (site.nodes ?? 0) - (site.nodesConnected ?? 0)
  const nodes = missing > 0 ? [`${count(missing, 'node')} of ${site.nodes} cannot be reached.`] : []
  const problems = [...site.problems ?? [], ...nodes]
  if (site.lateTables) {
    const first = site.stalest[0]
    const state = first.following.state ?? 'ELSEWHERE'
    const { listed, total } = lateTablesOf(site)
    const same = listed.filter(table => (table.following.state ?? 'ELSEWHERE') === state).length
    const tables = same === listed.length ? total : same
    const subject = tables ? count(tables, 'table is', 'tables are') : 'The list of tables is'
    const reason = first.following.reason ? ` (${first.following.reason})` : ''
    return { level: state === 'CATCHING_UP' || state === 'FOLLOWING' ? 1 : 2, word: 'Behind', why: [`${subject} ${doing[state]}${reason}.`, ...problems].join(' ') }
  }
  if (problems.length) return { level: site.problems?.length ? 2 : 1, word: site.problems?.length ? 'Has problems' : 'Node down', why: problems.join(' ') }
  return { level: 0, word: site.leads ? 'Accepts writes' : 'Up to date', why: '' }
}

/** The staleness that the site has reported. The node adds the report's age, which counts as soon as the next report is overdue. */
function lagOf(site) {
  if (site.stalenessMs === undefined) return 'lag unknown'
  return `lag ≤ ${duration(Math.max(0, site.stalenessMs - (site.ageMs > overdueAfter ? 0 : site.ageMs)))}`
}

const levels = ['good', 'late', 'bad']

/** A site in the picture: its card, and its link to its upstream. */
function card() {
  const lag = element('span')
  const name = element('h2')
  const word = element('span')
  const facts = element('p', { class: 'soft small' })
  const why = element('p')
  const late = element('ul')
  const summary = element('summary')
  const details = element('details', {}, summary, late)
  const node = element('li', {}, element('div', { class: 'wire' }, lag),
    element('div', { class: 'card' }, element('div', { class: 'bar apart' }, name, word), facts, why, details))
  const update = ({ site, judgement, isOwn, relay, below }) => {
    node.className = `site ${levels[judgement.level]}-site depth-${Math.min(pathFrom(relay).length, 3)}`
    word.className = `badge ${levels[judgement.level]}`
    write(name, site.name)
    write(word, judgement.word)
    write(why, judgement.why)
    write(lag, lagOf(site))
    write(facts, [
      site.ageMs !== undefined && (site.leads ? 'Leader site' : relay ? `Follows ${relay.site.name}` : 'Follower site'),
      below.length && `relay for ${count(below.length, 'site')}: ${tally(below)}`,
      !isSilent(site) && !judgement.isOutdated && site.nodes && `${site.nodesConnected ?? 0} of ${count(site.nodes, 'node')} up`,
      !isSilent(site) && site.lateTables && site.behindBytes && `${size(site.behindBytes)} behind`,
      isOwn && 'you are here',
    ].filter(Boolean).join(' · '))
    const { listed, total } = lateTablesOf(site)
    details.hidden = !listed.length
    write(summary, `${count(total, 'lagging table')}${total > listed.length ? ' (only the stalest are listed)' : ''}`)
    list(late, listed, table => table.name, lateTable)
  }
  return { node, update }
}

function lateTable() {
  const node = element('li')
  const update = ({ name, revision = 0, following: { leaderRevision = 'unknown', stalenessMs } }) => write(node,
    `${name}: revision ${revision} of ${leaderRevision}, staleness ${stalenessMs === undefined ? 'unknown' : duration(Number(stalenessMs))}`)
  return { node, update }
}

function verdict(all) {
  const unwell = all.filter(one => one.judgement.level > 0)
  if (all.length === 0) return 'No site has reported yet'
  if (unwell.length === 0) return all.length === 1 ? 'The site is healthy' : `All ${all.length} sites are up to date`
  if (unwell.length > 1) return `${unwell.length} of ${all.length} sites need attention`
  return `${all.length > 1 ? `1 of ${all.length} sites` : 'The site'} needs attention: ${unwell[0].site.name}`
}

/** Problems first, but not their consequences. Then this site and the relays. */
const weight = ({ judgement, isOwn, below }) => judgement.isBehindSilentRelay ? 1 : 4 * judgement.level + (isOwn || below.length ? 2 : 0)

const byName = new Intl.Collator('en', { numeric: true }).compare

export function sites() {
  const headline = element('h1', { 'aria-live': 'polite' }, 'Sites')
  const outage = element('p', { hidden: true }, 'Reads still work here, but writes fail. If the leader site is lost for good, run ',
    element('code', {}, 'regatta site promote --force'), ' with the --context or --endpoints of this site.')
  const more = element('p', { class: 'soft' })
  const leader = element('ul', { class: 'leader', 'aria-label': 'Leader site' })
  const followers = element('ul', { class: 'followers', 'aria-label': 'Other sites' })
  const lastHour = graphs()
  const search = searchBox('Filter by name, relay or state', () => showFollowers(pageSize))
  const rest = element('span', { role: 'status' })
  const showMore = button('Show more', () => showFollowers(most + 4 * pageSize))
  const footer = element('p', { class: 'bar rest', hidden: true }, rest, showMore)
  let others = []
  let most = pageSize
  search.node.hidden = true

  function showFollowers(limit) {
    most = limit
    const text = search.input.value.trim().toLowerCase().replace(/\*$/, '')
    const matching = others.filter(one =>
      [one.judgement.word, ...pathFrom(one).map(({ site }) => site.name)].some(word => word.toLowerCase().includes(text)))
    const shown = arrange(matching.slice(0, most))
    const left = matching.filter(one => !shown.includes(one))
    list(followers, shown, one => one.site.id, card)
    write(rest, left.length ? `${count(left.length, 'more site')}: ${tally(left)}` : 'No follower site matches.')
    search.node.hidden = others.length <= pageSize && !search.input.value
    showMore.hidden = !left.length
    footer.hidden = !left.length && (!text || matching.length > 0)
  }

  const refresh = async signal => {
    const [{ sites: reports = [], isPartial }] = await Promise.all([call('regatta.v1ext.Site/Sites', {}, signal), lastHour.refresh(signal)])
    const known = reports.map(site => ({ ...site, ageMs: site.ageMs === undefined ? undefined : Number(site.ageMs) }))
    const all = known.map((site, index) => ({ site, judgement: judge(site, known, isPartial), isOwn: index === 0 }))
    link(all)
    all.sort((a, b) => weight(b) - weight(a) || byName(a.site.name, b.site.name))
    const leading = all.filter(one => one.site.leads).slice(0, 1)
    outage.hidden = !all.some(one => one.isOwn && lacksLeaderSite(one.site))
    write(headline, outage.hidden ? verdict(all) : `The leader site ${leading[0]?.site.name ?? ''} is down or unreachable`)
    write(more, `${count(known[0]?.tables ?? 0, 'table')}. Sites report every two seconds.${isPartial ? ' This list may be incomplete.' : ''}`)
    list(leader, leading, one => one.site.id, card)
    others = all.filter(one => one !== leading[0])
    showFollowers(most)
  }
  return {
    content: [headline, outage, more, search.node, element('div', { class: 'map' }, leader, followers, footer),
      element('h2', {}, 'The last hour on this node'), lastHour.node],
    refresh,
    interval: 2000,
  }
}
