// Ties work to an element, so that nothing goes on for a part of the page that is gone.

class Scope extends HTMLElement {
  /** @type {(signal: AbortSignal) => void} */ start
  /** @type {AbortController} */ #running

  connectedCallback() {
    this.#running = new AbortController()
    this.start(this.#running.signal)
  }

  disconnectedCallback() {
    this.#running.abort()
  }
}

customElements.define('console-scope', Scope)

/**
 * An element that calls `start` each time it enters the document. The signal aborts when it leaves.
 * @param {(signal: AbortSignal) => void} start
 * @param {...Content} children
 * @returns {HTMLElement}
 */
export function scope(start, ...children) {
  const node = new Scope()
  node.start = start
  node.append(...children)
  return node
}
