// Who has which rights.

import { call } from './api.js'
import { loader } from './loader.js'
import { keyName, visibleText } from './names.js'
import { badge, element, notice, searchBox, section, setText, table } from './page.js'
import { count } from './text.js'

/** @type {(keyof v1ext.AccessRule)[]} */
const rights = ['admin', 'read', 'write', 'release', 'hotfix', 'reject', 'follow', 'forward', 'promote']

/** @param {v1ext.AccessRule} rule */
const rightsOf = rule => rights.filter(right => rule[right])

/** @param {v1ext.AccessRule} rule */
const row = rule => [
  rule.who === '*' ? '* (everyone)' : visibleText(rule.who), rule.tables === '*' ? 'all tables' : element('code', {}, rule.tables),
  rule.prefix ? element('code', {}, `${keyName(atob(rule.prefix))}…`) : 'all keys',
  element('div', { class: 'bar' }, ...rightsOf(rule).map(right => badge(right === 'admin' ? 'late' : 'soft', right)))]

/** @returns {Page} */
export function access() {
  const subtitle = element('p', { class: 'soft' })
  const open = notice('late')
  const search = searchBox('Search rules', () => show())
  const rows = table('Access rules', [['Who'], ['Tables'], ['Keys'], ['Rights']], 'stacked')
  const owners = element('p')
  /** @type {v1ext.AccessRule[]} */ let all = []

  function show() {
    const found = all.filter(rule => [rule.who, rule.tables, ...rightsOf(rule)].some(text => text.includes(search.input.value.trim())))
    rows.show(found, rule => JSON.stringify(rule), row)
  }

  /** @param {v1ext.ListAccessResponse} reply */
  function showReply({ rules = [], tokens = [] }) {
    all = rules
    setText(subtitle, `${count(rules.length, 'rule')}. A user also has the rights of their groups and of everyone.`)
    open.show(!rules.length && 'There are no access rules, so anyone who can connect has full access. Add one with `regatta access grant`.')
    rows.node.hidden = search.node.hidden = !rules.length
    const names = new Intl.ListFormat('en').format(tokens.map(visibleText))
    setText(owners, tokens.length ? `Regatta has issued tokens to ${names}.` : 'Regatta has issued no tokens.')
    show()
  }

  // It does not poll, because each call is a line in the audit log.
  const page = loader({ fetch: signal => call('regatta.v1ext.Access/List', {}, { signal }), show: showReply },
    element('div', { class: 'title bar' }, element('div', {}, element('h1', {}, 'Access'), subtitle), search.node),
    open.node, rows.node, section('Tokens', owners))
  return { content: [page.node] }
}
