// The changes of a key, each with its difference and a way back to it.

import { button, element } from './page.js'
import { diffView } from './review.js'
import { rollout } from './rollout.js'
import { time } from './text.js'

const maxChanges = 100

/** @param {TableClient} table @param {Bytes} key @param {false | ((change: KeyChange) => void)} onRevert */
export function keyHistory(table, key, onRevert) {
  const node = element('div')
  /** @type {ReturnType<typeof entry>[]} */ let entries = []
  /** @type {AbortController} */ let loading

  /** @param {KeyChange} change @param {KeyChange | undefined} previous @param {boolean} isLatest */
  function entry(change, previous, isLatest) {
    const { revision, record, message, author, timeMs } = change
    const action = !record ? 'Deleted' : record.version === '1' ? 'Created' : 'Changed'
    const metadata = [author, timeMs && time(timeMs)]
    const sites = rollout(table)
    const details = element('details', { open: isLatest }, element('summary', {},
      element('strong', {}, `Revision ${revision}`), element('span', { class: 'grow' }, message ? `${action}: ${message}` : action),
      element('span', { class: 'soft small' }, metadata.filter(Boolean).join(' · '))))
    /** @type {DiffView} */ let view
    details.addEventListener('toggle', async () => {
      view = await diffView(previous?.record?.value, record?.value)
      details.append(
        element('p', { class: 'soft', hidden: !!previous || action === 'Created' }, 'The previous value is no longer in the history.'),
        view.node,
        element('div', { class: 'bar apart' }, sites.node,
          isLatest || !record || !onRevert ? '' : button('Revert to this revision', () => onRevert(change))))
      sites.refresh(revision)
    }, { once: true })
    /** @param {AbortSignal} signal */
    const refresh = signal => details.open && sites.refresh(revision, signal)
    return { node: element('li', {}, details), refresh, close: () => view?.close() }
  }

  function close() {
    loading?.abort()
    entries.splice(0).forEach(item => item.close())
  }

  async function load() {
    close()
    const { signal } = loading = new AbortController()
    node.replaceChildren(element('p', { class: 'empty' }, 'Loading…'))
    try {
      const changes = await table.history(key, maxChanges + 1, signal)
      entries = changes.slice(0, maxChanges).map((change, index) => entry(change, changes[index + 1], index === 0))
      node.replaceChildren(element('ol', { class: 'history', 'aria-label': 'History' }, ...entries.map(item => item.node)),
        element('p', { class: 'empty', hidden: changes.length > 0 }, 'The history has no changes of this key.'),
        element('p', { class: 'empty', hidden: changes.length <= maxChanges }, 'For older changes, run regatta kv history.'))
    } catch (error) {
      if (!signal.aborted) node.replaceChildren(element('p', { class: 'notice bad', role: 'alert' }, error.message))
    }
  }

  /** @param {AbortSignal} signal */
  const refresh = signal => Promise.all(entries.map(item => item.refresh(signal)))
  return { node, load, close, refresh }
}
