// Which site is behind, and why?

import { call } from './api.js'
import { element, list, write } from './page.js'
import { count, duration, size } from './text.js'

const silentAfter = 10_000

/** What replication does with a table, as the end of a sentence that begins with the number of tables. */
const doing = {
  CATCHING_UP: 'catching up',
  SNAPSHOT: 'being fetched as a whole, because the site was away for too long',
  LEADER_BEHIND: 'ahead of the leader site, which was restored from an older backup',
  FENCED: 'not replicated any more: the leader site has another history. `regatta table adopt` takes its state',
  LEADER_UNREACHABLE: 'waiting for the leader site, which does not answer',
  REFUSED: 'refused by the leader site',
  ELSEWHERE: 'waiting for a node that replicates them',
  FOLLOWING: 'late, though replication works: the leader site or the link is slow',
}

const isSilent = site => !(site.ageMs <= silentAfter)

/** How bad it is (0: good, 1: late, 2: broken), in a word, and why. `all` begins with the site of this node. */
function judge(site, all) {
  const [own] = all
  if (site === own && site.ageMs > silentAfter) return { level: 2, word: 'No majority', why: `This node has had no contact with a majority of its site for ${duration(site.ageMs)}.` }
  // Reports of other sites come through the leader site, and through the node that leads this one.
  if (site !== own && isSilent(site) && (own.ageMs > silentAfter || !site.leads && !own.leads && !all.some(one => one.leads && !isSilent(one)))) {
    return { level: 1, word: 'Not known', why: 'No reports reach this node. Open the console of another site.' }
  }
  if (site.ageMs === undefined) return { level: 2, word: 'Silent', why: 'It has not reported since the site of this node started: it is down, or cut off.' }
  if (isSilent(site)) return { level: 2, word: 'Silent', why: `Its last report came ${duration(site.ageMs)} ago: it is down, or cut off.` }
  const missing = (site.nodes ?? 0) - (site.nodesConnected ?? 0)
  const nodes = missing > 0 ? [`${count(missing, 'node')} of ${site.nodes} cannot be reached.`] : []
  const problems = [...site.problems ?? [], ...nodes]
  if (site.lateTables) {
    const first = site.stalest[0]
    const state = first.following.state ?? 'ELSEWHERE'
    const same = site.stalest.filter(table => (table.following.state ?? 'ELSEWHERE') === state).length
    const tables = same === site.stalest.length && site.lateTables > same ? site.lateTables : same
    const reason = first.following.reason ? ` (${first.following.reason})` : ''
    return { level: state === 'CATCHING_UP' || state === 'FOLLOWING' ? 1 : 2, word: 'Behind', why: [`${count(tables, 'table is', 'tables are')} ${doing[state]}${reason}.`, ...problems].join(' ') }
  }
  if (problems.length) return { level: site.problems?.length ? 2 : 1, word: site.problems?.length ? 'Has problems' : 'Lacks a node', why: problems.join(' ') }
  return { level: 0, word: site.leads ? 'Accepts writes' : 'Up to date', why: '' }
}

/** How old the site's data may be now. */
const staleness = site => site.leads ? 0 : site.stalenessMs === undefined ? undefined : Number(site.stalenessMs) + (site.ageMs > silentAfter ? site.ageMs : 0)

const levels = ['good', 'late', 'bad']

function fact(name) {
  const value = element('dd')
  return { value, whole: element('div', { class: 'fact' }, element('dt', {}, name), value) }
}

function card() {
  const name = element('span')
  const role = element('small', {}, 'leader site')
  const word = element('strong')
  const why = element('span')
  const [age, behind, nodes] = ['Staleness', 'Behind by', 'Nodes'].map(fact)
  const late = element('ul')
  const summary = element('summary')
  const details = element('details', {}, summary, late)
  const node = element('li', {}, element('h2', {}, name, role), element('p', {}, word, ' ', why), element('dl', {}, age.whole, behind.whole, nodes.whole), details)
  const update = ({ site, judgement }) => {
    node.className = `site ${levels[judgement.level]}-site`
    write(name, site.name)
    role.hidden = !site.leads
    word.className = levels[judgement.level]
    write(word, `${judgement.word}.`)
    write(why, judgement.why)
    write(age.value, site.leads ? 'none' : staleness(site) === undefined ? 'unknown' : duration(staleness(site)))
    write(behind.value, isSilent(site) ? 'unknown' : size(site.behindBytes))
    write(nodes.value, site.nodes && !isSilent(site) ? `${site.nodesConnected ?? 0} of ${site.nodes}` : 'unknown')
    details.hidden = !site.stalest?.length
    write(summary, `${count(site.lateTables ?? 0, 'late table')}${site.lateTables > (site.stalest?.length ?? 0) ? ', the stalest of them' : ''}`)
    list(late, site.stalest ?? [], table => table.name, () => {
      const row = element('li')
      return { node: row, update: table => write(row, `${table.name}: revision ${table.revision ?? 0} of ${table.following.leaderRevision ?? 'unknown'}, `
        + (table.following.stalenessMs === undefined ? 'its age is not known' : `may be stale by ${duration(Number(table.following.stalenessMs))}`)) }
    })
  }
  return { node, update }
}

export function sites() {
  const headline = element('h1', { 'aria-live': 'polite' }, 'Sites')
  const more = element('p', { class: 'soft' })
  const cards = element('ul', { class: 'sites' })
  const refresh = async signal => {
    const { sites: reports = [] } = await call('regatta.v1ext.Site/Sites', {}, signal)
    const known = reports.map(site => ({ ...site, ageMs: site.ageMs === undefined ? undefined : Number(site.ageMs) }))
    const all = known.map(site => ({ site, judgement: judge(site, known) }))
    const behind = all.filter(one => one.judgement.level > 0).sort((a, b) => b.judgement.level - a.judgement.level || (staleness(b.site) ?? Infinity) - (staleness(a.site) ?? Infinity))
    const good = all.filter(one => one.judgement.level === 0)
      .sort((a, b) => !a.site.leads - !b.site.leads || a.site.name.localeCompare(b.site.name, 'en', { numeric: true }))
    write(headline, all.length === 0 ? 'No site has reported yet' : behind.length === 0 ? all.length === 1 ? 'The site is well' : `All ${all.length} sites are up to date`
      : behind.length === 1 ? `${all.length > 1 ? `1 of ${all.length} sites` : 'The site'} needs attention: ${behind[0].site.name}` : `${behind.length} of ${all.length} sites need attention`)
    write(more, `${count(all[0]?.site.tables ?? 0, 'table')}. Sites report every two seconds.`)
    list(cards, [...behind, ...good], one => one.site.id, card)
  }
  return { content: [headline, more, cards], refresh, interval: 2000 }
}
