// The dialog of every write. It tells a refusal from a lost reply, and then looks for the write's effect.
// Every write is conditional, so the user can safely send it again.

import { loader } from './loader.js'
import { button, element, modal, notice } from './page.js'
/** @import { ApiError } from './errors.js' */

/**
 * @template Result
 * @typedef {object} Attempt
 * @property {() => Promise<Result>} send
 * @property {(signal: AbortSignal) => Promise<Result | undefined>} findResult Undefined while no effect of the write can be seen.
 */

// 340 characters are at most 1,020 bytes; the limit is 1,024.
/** @param {string} placeholder @param {string} [value] */
export const messageInput = (placeholder, value) => element('input', { maxlength: 340, autofocus: true, placeholder, value })

/** @param {ApiError} error @param {boolean} isInDoubt Whether an earlier attempt may have been applied. */
function describeFailure({ code, outcome, message }, isInDoubt) {
  // The node speaks only for one request. A browser or a proxy may have sent an earlier one, whose reply was lost.
  const reason = message.replace(/[;:,] nothing was \w+( there)?/g, '')
  if (outcome === 'applied') return `The change was made, but a later step failed. ${reason}`
  if (outcome !== 'not-applied') return `The outcome is unknown: the change may have been made. It is safe to try again. ${reason}`
  const refusal = code === 'unauthenticated' ? `Sign in to make this change. ${reason}` : reason
  return isInDoubt ? `${refusal} The outcome of your earlier attempt is still unknown.` : refusal
}

/**
 * @template Result
 * @param {object} options
 * @param {string} options.title
 * @param {string} options.verb
 * @param {boolean} [options.isDangerous]
 * @param {() => Attempt<Result>} options.prepare Called each time the user confirms.
 * @param {(error: ApiError) => void} [options.onRefusal]
 * @param {...Content} content
 */
export function writeDialog({ title, verb, isDangerous, prepare, onRefusal }, ...content) {
  const problem = notice('bad')
  const search = element('div')
  const cancel = button('Cancel', () => dialog.close())
  const submit = element('button', { class: isDangerous ? 'danger' : 'primary' }, verb)
  const buttons = element('div', { class: 'bar end' }, cancel, submit)
  /** @type {Result} */ let result
  let isReady = true
  let isSending = false
  let isInDoubt = false

  function enableButtons() {
    submit.disabled = isSending || !isReady
    for (const other of buttons.querySelectorAll('button')) if (other !== submit) other.disabled = isSending
  }

  /** @param {Result} value */
  function finish(value) {
    result = value
    dialog.close()
  }

  async function send() {
    const attempt = prepare()
    isSending = true
    enableButtons()
    await attempt.send().then(finish, error => fail(error, attempt))
    isSending = false
    enableButtons()
    // A second press of Enter must not overwrite somebody's change.
    if (dialog.open) cancel.focus()
  }

  /** @param {ApiError} error @param {Attempt<Result>} attempt */
  function fail(error, attempt) {
    problem.show(describeFailure(error, isInDoubt))
    if (error.outcome === 'not-applied') return onRefusal?.(error)
    isInDoubt = true
    cancel.textContent = 'Close'
    search.replaceChildren(loader({
      fetch: attempt.findResult,
      show: found => found && finish(found),
      interval: 1500,
      isTimeless: true,
      loadingText: 'Looking for the change…',
      explain: () => 'The console cannot look for the change at present.',
    }, element('p', { class: 'soft' }, 'The change cannot be seen at this site so far. This dialog closes if it appears.')).node)
  }

  const dialog = modal(title, send, problem.node, search, ...content, buttons)
  dialog.addEventListener('cancel', event => isSending && event.preventDefault())
  return {
    node: dialog,
    submit,
    finish,

    /** @type {Promise<Result | undefined>} Undefined if the user has closed the dialog. */
    closed: new Promise(resolve => dialog.addEventListener('close', () => resolve(result))),

    /** @param {boolean} value Whether the user may confirm. */
    setReady(value) {
      isReady = value
      enableButtons()
    },

    /** @param {...HTMLButtonElement} choices Further buttons, which replace earlier ones. */
    offer: (...choices) => buttons.replaceChildren(cancel, ...choices, submit),
  }
}
