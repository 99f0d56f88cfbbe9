// Loads and refreshes all that the pages fetch. A loader works while its node is in the document.
// Invariant: its content is visible only if the data is fresh, or together with the data's age and a button to reload it.

import { ApiError, isAccessError } from './errors.js'
import { button, element, notice, setText } from './page.js'
import { scope } from './scope.js'
import { duration } from './text.js'

/**
 * @template T
 * @typedef {(signal: AbortSignal, previous?: T) => Promise<T> | AsyncGenerator<T>} Fetch Each value of a generator is shown.
 */

/**
 * @template T
 * @typedef {object} LoaderOptions
 * @property {Fetch<T>} fetch
 * @property {(data: T) => void} show
 * @property {number | (() => number | undefined)} [interval] Milliseconds between fetches. Without it, only the user reloads the data.
 * @property {boolean} [isTimeless] The data needs no age: it cannot change, or it is a stream of changes.
 * @property {string} [loadingText]
 * @property {(error: ApiError) => string | false} [explain] Better words for an error. With false, the error's own are shown.
 * @property {(error: ApiError) => void} [onError]
 * @property {() => boolean} [keepsContent] Whether the content has unsaved edits, which must stay within reach after an error.
 */

/** Data that should follow shows its age once it is this many milliseconds overdue. */
const overdueAfter = 5000

/** @type {(error: ApiError) => void} */ let accessErrorListener

/** @param {(error: ApiError) => void} listener */
export function onAccessError(listener) {
  accessErrorListener = listener
}

/** @template T @param {Promise<T> | AsyncGenerator<T>} fetched */
async function* valuesOf(fetched) {
  if (fetched instanceof Promise) yield await fetched
  else yield* fetched
}

/** @param {number} fetchedAt */
function describeAge(fetchedAt) {
  const age = Date.now() - fetchedAt
  return `As of ${new Date(fetchedAt).toLocaleTimeString()}, ${age < 10_000 ? 'just now' : `${duration(age)} ago`}`
}

/**
 * @template T
 * @param {LoaderOptions<T>} options
 * @param {...Content} children The content, which `show` fills.
 */
export function loader({ fetch, show, interval, isTimeless, loadingText = 'Loading…', explain, onError, keepsContent }, ...children) {
  const waiting = element('p', { class: 'empty' })
  const problem = notice('bad')
  const age = element('span')
  const again = button('Reload', reload, 'quiet')
  const ageBar = element('div', { hidden: true }, age, again)
  const content = element('div', { class: 'loaded', hidden: true }, ...children)
  const node = scope(start, problem.node, ageBar, waiting, content)
  /** @type {{ data: T, fetchedAt: number }} */ let result
  /** @type {ApiError} */ let error
  /** @type {AbortController} Set while a fetch runs. */ let running
  /** @type {number} */ let timer

  // Each refused call is a line in the audit log, so it is not repeated.
  function nextFetchIn() {
    if (isAccessError(error)) return
    return typeof interval === 'function' ? interval() : interval
  }

  /** @param {AbortSignal} signal */
  function start(signal) {
    const ticker = setInterval(render, 1000)
    document.addEventListener('visibilitychange', follow, { signal })
    signal.addEventListener('abort', () => {
      clearInterval(ticker)
      stop()
    })
    restart()
  }

  function stop() {
    clearTimeout(timer)
    running?.abort()
    running = undefined
  }

  function follow() {
    render()
    if (!document.hidden && !running && nextFetchIn()) reload()
  }

  function render() {
    const mayStay = !error || (!isAccessError(error) && !!keepsContent?.())
    content.hidden = !result || !mayStay
    const isFresh = !error && Date.now() - result?.fetchedAt < nextFetchIn() + overdueAfter
    const showsAge = !content.hidden && !isTimeless && !isFresh
    ageBar.hidden = !showsAge && (!error || isAccessError(error))
    ageBar.className = `age bar small ${error || nextFetchIn() ? 'late' : 'soft'}`
    setText(age, showsAge ? describeAge(result.fetchedAt) : '')
    setText(again, running && !nextFetchIn() ? 'Loading…' : 'Reload')
    setText(waiting, result || error ? '' : loadingText)
    problem.show(error && describe(error))
  }

  /** @param {ApiError} failure */
  function describe(failure) {
    const explanation = explain?.(failure) ?? false
    if (explanation !== false) return explanation
    return failure.code === 'unauthenticated' ? 'Sign in to see this page.' : failure.message
  }

  /** @param {Fetch<T>} fetchData @param {number} fetchedAt */
  async function run(fetchData, fetchedAt) {
    stop()
    if (!node.isConnected) return
    const { signal } = running = new AbortController()
    render()
    try {
      for await (const data of valuesOf(fetchData(signal, result?.data))) {
        if (signal.aborted) return
        result = { data, fetchedAt }
        error = undefined
        render()
        show(data)
      }
    } catch (failure) {
      if (!signal.aborted) fail(failure)
    }
    if (signal.aborted) return
    running = undefined
    render()
    if (nextFetchIn()) timer = setTimeout(follow, nextFetchIn())
  }

  /** @param {ApiError} failure */
  function fail(failure) {
    error = failure
    onError?.(failure)
    if (isAccessError(failure)) accessErrorListener(failure)
    if (!(failure instanceof ApiError)) reportError(failure)
  }

  /** Fetches the data again. The content stays meanwhile. */
  function reload() {
    return run(fetch, Date.now())
  }

  /** Hides the content and fetches again, because the question has changed. */
  function restart() {
    result = error = undefined
    return reload()
  }

  return {
    node,
    reload,
    restart,
    /** The data that the user sees, if any. */
    visibleData: () => content.hidden ? undefined : result.data,
    /**
     * Adds to the data, which stays as old as its oldest part.
     * @param {Fetch<T>} fetchMore
     */
    extend: fetchMore => run(fetchMore, result.fetchedAt),
  }
}
