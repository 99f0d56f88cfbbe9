// How things are shown.

export const fromText = text => fromBytes(new TextEncoder().encode(text))

export const fromBytes = bytes => btoa(Array.from(bytes, byte => String.fromCharCode(byte)).join(''))

export const toBytes = base64 => Uint8Array.from(atob(base64 ?? ''), letter => letter.charCodeAt(0))

/** Text as it is; other bytes as \xNN. */
export function shown(base64) {
  const bytes = toBytes(base64)
  try {
    const text = new TextDecoder('utf-8', { fatal: true }).decode(bytes)
    if (!/[\0-\x08\x0b\x0c\x0e-\x1f]/.test(text)) return text
  } catch {
    // Not UTF-8.
  }
  return Array.from(bytes, byte => byte > 31 && byte < 127 ? String.fromCharCode(byte) : `\\x${byte.toString(16).padStart(2, '0')}`).join('')
}

/** JSON with line breaks; other values as {@link shown}. */
export function pretty(base64) {
  const text = shown(base64)
  try {
    return typeof JSON.parse(text) === 'object' ? indented(text) : text
  } catch {
    return text
  }
}

/** Changes only white space. JSON.stringify would round large numbers, and drop repeated names. */
function indented(json) {
  let depth = 0
  const line = change => `\n${'  '.repeat(depth += change)}`
  return json.match(/"(?:[^"\\]|\\.)*"|\[]|{}|\S/g).map(token =>
    token === '{' || token === '[' ? token + line(1) : token === '}' || token === ']' ? line(-1) + token : token === ',' ? token + line(0) : token === ':' ? ': ' : token).join('')
}

export function duration(milliseconds) {
  const seconds = milliseconds / 1000
  if (seconds < 1) return `${Math.round(milliseconds)} ms`
  if (seconds < 120) return `${seconds < 10 ? seconds.toFixed(1) : Math.round(seconds)} s`
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`
  return seconds < 172800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86400)} days`
}

export function size(bytes) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB']
  let unit = 0
  for (bytes = Number(bytes ?? 0); bytes >= 1024 && unit < units.length - 1; unit++) bytes /= 1024
  return `${unit === 0 || bytes >= 10 ? Math.round(bytes) : bytes.toFixed(1)} ${units[unit]}`
}

export const count = (number, one, many = `${one}s`) => `${Number(number).toLocaleString('en')} ${Number(number) === 1 ? one : many}`
