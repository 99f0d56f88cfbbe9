// Chooses the page by the address, and keeps it fresh.

import { ApiError, useToken } from './api.js'
import { keys } from './keys.js'
import { nodes } from './nodes.js'
import { element } from './page.js'
import { sites } from './sites.js'
import { tables } from './tables.js'

const main = document.querySelector('main')
const problem = element('p', { class: 'bad', role: 'alert', hidden: true })
const patience = 10_000
let open

function pageOf([name, table]) {
  if (name === 'nodes') return nodes()
  if (name !== 'tables') return sites()
  return table ? keys(decodeURIComponent(table)) : tables()
}

function show() {
  open?.ending.abort()
  open?.page.close?.()
  const path = location.hash.slice(2).split('/')
  const page = pageOf(path)
  const here = open = { page, ending: new AbortController() }
  main.replaceChildren(problem, ...page.content)
  document.title = `${{ nodes: 'Nodes', tables: path[1] ? decodeURIComponent(path[1]) : 'Tables' }[path[0]] ?? 'Sites'} – Regatta`
  for (const link of document.querySelectorAll('nav a')) {
    if (link.hash === `#/${path[0]}`) link.setAttribute('aria-current', 'page')
    else link.removeAttribute('aria-current')
  }
  refresh(here)
}

async function refresh(here) {
  const { page, ending: { signal } } = here
  try {
    // Nobody looks at a hidden tab.
    if (!document.hidden) await page.refresh(AbortSignal.any([signal, AbortSignal.timeout(patience)]))
    problem.hidden = true
    main.className = ''
  } catch (error) {
    if (signal.aborted) return
    problem.hidden = false
    problem.replaceChildren(error.message)
    if (error instanceof ApiError && error.code === 'unauthenticated') return askForToken()
    // What the page shows may no longer be true.
    main.className = 'failed'
  }
  if (page.interval && !signal.aborted) setTimeout(() => here === open && refresh(here), page.interval)
}

function askForToken() {
  const token = element('input', { type: 'password', autocomplete: 'current-password', required: true })
  const use = event => {
    event.preventDefault()
    useToken(token.value)
    show()
  }
  main.className = ''
  main.replaceChildren(element('h1', {}, 'Who are you?'), problem, element('form', { onsubmit: use }, element('label', {}, 'Token', token), element('button', {}, 'Continue')))
  token.focus()
}

addEventListener('hashchange', () => {
  show()
  main.focus()
})
addEventListener('keydown', event => {
  const filter = document.getElementById('filter')
  if (event.key === 'k' && (event.ctrlKey || event.metaKey) && filter) {
    event.preventDefault()
    filter.focus()
  }
})
document.querySelector('.skip').addEventListener('click', event => {
  event.preventDefault()
  main.focus()
})
show()
