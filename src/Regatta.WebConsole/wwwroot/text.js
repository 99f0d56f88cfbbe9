// How things are shown.

/** @param {number} milliseconds */
export function duration(milliseconds) {
  const seconds = milliseconds / 1000
  if (milliseconds < 10) return `${Number(milliseconds.toFixed(1))} ms`
  if (seconds < 1) return `${Math.round(milliseconds)} ms`
  if (seconds < 120) return `${seconds < 10 ? seconds.toFixed(1) : Math.round(seconds)} s`
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`
  return seconds < 172800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86400)} days`
}

/**
 * The server's messages start in lower case, and have no full stop. A name at the start, such as that of an option, keeps its case.
 * @param {string} message
 */
export const sentence = message => message.replace(/^[a-z](?=[a-z]*[ :,])/, first => first.toUpperCase()).replace(/(?<![.?])$/, '.')

/** @param {Int64 | number} milliseconds */
export const time = milliseconds => new Date(Number(milliseconds)).toLocaleString([], { dateStyle: 'medium', timeStyle: 'short' })

/** @param {Int64 | number} [milliseconds] */
export const exactTime = milliseconds =>
  milliseconds ? new Date(Number(milliseconds)).toLocaleString([], { dateStyle: 'medium', timeStyle: 'long' }) : 'unknown'

/** @param {Int64 | number} [bytes] */
export function size(bytes) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB']
  let unit = 0
  for (bytes = Number(bytes ?? 0); bytes >= 1024 && unit < units.length - 1; unit++) bytes /= 1024
  return `${unit === 0 || bytes >= 10 ? Math.round(bytes) : bytes.toFixed(1)} ${units[unit]}`
}

/** @param {Int64 | number} number @param {string} singular */
export const count = (number, singular, plural = `${singular}s`) =>
  `${Number(number).toLocaleString('en')} ${Number(number) === 1 ? singular : plural}`
