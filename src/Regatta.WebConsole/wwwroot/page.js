// Elements, and lists of them that are changed in place, so that focus and selection stay while the data changes.

/**
 * An element with properties (also class, data-*, aria-*, on*) and children.
 * @type {<Tag extends keyof HTMLElementTagNameMap>(name: Tag, ...content: [Attributes?, ...Content[]]) => HTMLElementTagNameMap[Tag]}
 */
export const element = (name, ...content) => fill(document.createElement(name), ...content)

/** @type {(name: keyof SVGElementTagNameMap, ...content: [Attributes?, ...Content[]]) => SVGElement} */
export const svg = (name, ...content) => fill(document.createElementNS('http://www.w3.org/2000/svg', name), ...content)

/**
 * @template {Element} T
 * @param {T} created
 * @param {Record<string, any>} properties
 * @param {...Content} children
 */
function fill(created, properties = {}, ...children) {
  for (const [key, value] of Object.entries(properties)) {
    if (key.startsWith('on')) created.addEventListener(key.slice(2), value)
    else if (value === true) created.setAttribute(key, '')
    else if (value !== false && value !== undefined) created.setAttribute(key, value)
  }
  created.append(...children)
  return created
}

/** @param {string} text @param {() => void} onclick @param {string} [kind] */
export const button = (text, onclick, kind) => element('button', { type: 'button', class: kind, onclick }, text)

/** @param {string} text @param {Attributes} [properties] */
export function checkbox(text, properties) {
  const input = element('input', { type: 'checkbox', ...properties })
  return { node: element('label', { class: 'inline' }, input, text), input }
}

/**
 * A key that wraps after its punctuation. It breaks inside a word only if that word is longer than the line.
 * @param {string} key
 */
export const wrappingKey = key => key.split(/(?<=[/:_.])/).flatMap((part, at) => at ? [element('wbr'), part] : [part])

/**
 * A command that wraps only between its words, not at the dashes of an option.
 * @param {string} text
 */
export const command = text =>
  element('code', { class: 'command' }, ...text.split(/( )/).map(word => word === ' ' ? word : element('span', {}, word)))

export const confirmDiscard = () => confirm('Discard your unsaved changes?')

/** @param {Color} color @param {string} text */
export const badge = (color, text) => element('span', { class: `badge ${color}` }, text)

/** @param {string} title @param {...Content} content */
export const section = (title, ...content) => element('section', { class: 'part' }, element('h2', {}, title), ...content)

/** @param {Content} first @param {string} [second] */
export const twoLines = (first, second) => element('div', {}, first, element('div', { class: 'soft small' }, second ?? ''))

const icons = { folder: 'M1.5 3h4.5l1.5 2h7v8h-13z', key: 'M3.5 1.5h6l3 3v10h-9zM6 8h4M6 11h4' }

/** @param {keyof typeof icons} name */
export const icon = name =>
  svg('svg', { class: `icon ${name}`, viewBox: '0 0 16 16', 'aria-hidden': 'true' }, svg('path', { d: icons[name] }))

/**
 * A message that is hidden while it has no text.
 * @param {Color} kind
 * @returns {{ node: HTMLElement, show(text?: string | false): void }}
 */
export function notice(kind) {
  const node = element('p', { class: `notice ${kind}`, role: 'alert' })
  return { node, show: text => setMessage(node, text || '') }
}

/** @param {Attributes} properties @param {(() => void) | undefined} onSubmit @param {...Content} children */
function form(properties, onSubmit, ...children) {
  /** @param {Event} event */
  const onsubmit = event => {
    event.preventDefault()
    onSubmit?.()
  }
  return element('form', { ...properties, onsubmit }, ...children)
}

/**
 * The field that Ctrl+K goes to.
 * @param {string} label
 * @param {() => void} [oninput]
 * @param {() => void} [onSubmit]
 */
export function searchBox(label, oninput, onSubmit) {
  const input = element('input', {
    type: 'search', id: 'filter', 'aria-label': label, placeholder: `${label} (Ctrl+K)`, autocomplete: 'off', spellcheck: 'false', oninput,
  })
  return { node: form({ role: 'search' }, onSubmit, input), input }
}

/**
 * Opens a dialog with a form.
 * @param {string} title
 * @param {() => void} onSubmit
 * @param {...Content} children
 */
export function modal(title, onSubmit, ...children) {
  const dialog = element('dialog', { 'aria-label': title, onclose: () => dialog.remove() },
    form({}, onSubmit, element('h2', {}, title), ...children))
  document.body.append(dialog)
  dialog.showModal()
  return dialog
}

/**
 * Sets the text only if it differs: a change would end the user's selection, and be read out again.
 * @param {Node} target
 * @param {string | number} text
 */
export function setText(target, text) {
  if (target.textContent !== `${text}`) target.textContent = `${text ?? ''}`
}

/**
 * Like `setText`, for a message from the server, which puts commands in backticks.
 * @param {Element} target
 * @param {string} text
 */
export function setMessage(target, text) {
  const parts = text.split(/`([^`]+)`/)
  if (target.textContent !== parts.join(''))
    target.replaceChildren(...parts.map((part, index) => index % 2 ? command(part) : part))
}

/** @template T @typedef {{ node: Element, update: (item: T) => void }} ListItem */

/**
 * Makes the children of a list those of these items, in their order.
 * @template T
 * @param {Element & { shown?: Map<unknown, ListItem<T>> }} parent
 * @param {T[]} items
 * @param {(item: T) => unknown} keyOf
 * @param {(item: NoInfer<T>) => ListItem<NoInfer<T>>} createItem Called once for each key.
 */
export function list(parent, items, keyOf, createItem) {
  parent.shown ??= new Map()
  const known = parent.shown
  const keys = new Set(items.map(keyOf))
  for (const [key, { node }] of known) {
    if (!keys.has(key)) {
      node.remove()
      known.delete(key)
    }
  }
  items.forEach((item, index) => {
    const key = keyOf(item)
    if (!known.has(key)) known.set(key, createItem(item))
    const { node, update } = known.get(key)
    update(item)
    if (parent.children[index] !== node) parent.insertBefore(node, parent.children[index] ?? null)
  })
}

/**
 * A table with a heading for each column: its text, and whether it has numbers, and whether small screens leave it out.
 * @param {string} caption
 * @param {[string, string?][]} columns
 * @param {string} layout With 'stacked', small screens show the cells of a row one below the other.
 */
export function table(caption, columns, layout = '') {
  const body = element('tbody')
  const head = columns.map(([text, kind = '']) => element('th', { scope: 'col', class: kind }, text))
  const node = element('div', { class: `card scroll ${layout}`, tabindex: 0, role: 'region', 'aria-label': caption },
    element('table', {}, element('thead', {}, element('tr', {}, ...head)), body))
  /**
   * @template T
   * @param {T[]} items
   * @param {(item: T) => unknown} keyOf
   * @param {(item: NoInfer<T>) => Cell[]} cells The cells of an item; the first one names it.
   */
  const show = (items, keyOf, cells) => list(body, items, keyOf, item => {
    const created = cells(item).map((_, index) => element(index === 0 ? 'th' : 'td',
      { class: columns[index][1] ?? '', 'data-label': columns[index][0], ...(index === 0 && { scope: 'row' }) }))
    /** @param {T} next */
    const update = next => cells(next).forEach((content, index) => {
      if (!(content instanceof Node)) setText(created[index], content)
      else if (!content.isEqualNode(created[index].firstChild)) created[index].replaceChildren(content)
    })
    return { node: element('tr', {}, ...created), update }
  })
  return { node, show }
}
