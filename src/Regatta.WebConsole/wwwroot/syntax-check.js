// Asks syntax-worker.js about a text.

/** @typedef {typeof import('./syntax-worker.js').checks} Checks */

/** @type {Worker} */ let worker

/**
 * @template {keyof Checks} Name
 * @param {Name} name
 * @param {string} text
 * @param {boolean} [hasBom]
 * @returns {Promise<ReturnType<Checks[Name]> | undefined>} Undefined if the text could not be checked.
 */
export function checkSyntax(name, text, hasBom) {
  worker ??= new Worker(new URL('./syntax-worker.js', import.meta.url), { type: 'module' })
  const { port1, port2 } = new MessageChannel()
  const waiting = new AbortController()
  return new Promise(resolve => {
    /** @param {ReturnType<Checks[Name]>} [result] */
    const finish = result => {
      waiting.abort()
      port1.close()
      resolve(result)
    }
    // The worker's script could not be loaded. The next check tries again.
    const fail = () => {
      worker = undefined
      finish()
    }
    port1.onmessage = event => finish(event.data)
    worker.addEventListener('error', fail, { signal: waiting.signal })
    worker.postMessage({ name, text, hasBom }, [port2])
  })
}
