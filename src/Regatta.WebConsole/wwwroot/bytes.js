// Keys and values are byte strings here: one character for each byte, as atob returns them. They sort as the store's keys do.

/** @param {Bytes} bytes */
export const toArray = bytes => Uint8Array.from(bytes, byte => byte.charCodeAt(0))

/** @param {Uint8Array} array */
export const fromArray = array => Array.from(array, byte => String.fromCharCode(byte)).join('')

/** @param {string} text */
export const encode = text => fromArray(new TextEncoder().encode(text))

/** @param {Bytes} byte */
export const hex = byte => byte.charCodeAt(0).toString(16).padStart(2, '0')

/**
 * The bytes as text, including a byte order mark; null if they are binary.
 * @param {Bytes} bytes
 */
export function decode(bytes) {
  if (/[\0-\x08\x0b\x0c\x0e-\x1f]/.test(bytes)) return null
  if (!/[\x80-\xff]/.test(bytes)) return bytes
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(toArray(bytes))
  } catch {
    return null
  }
}

/**
 * Text as it is, and binary data with \xNN.
 * @param {Bytes} bytes
 */
export const printable = bytes => decode(bytes) ?? bytes.replace(/[^ -~]/g, byte => `\\x${hex(byte)}`)

/**
 * The end of the range of all keys with this prefix. A zero byte means that it has no end.
 * @param {Bytes} prefix
 */
export const prefixEnd = prefix => prefix.replace(/\xff+$/, '').replace(/.$/s, last => String.fromCharCode(last.charCodeAt(0) + 1)) || '\0'

/** @param {Bytes} key */
export const folderOf = key => key.slice(0, key.lastIndexOf('/') + 1)

/**
 * Prepares a value for the editor, which knows neither byte order marks nor CRLF. Null if the value is binary.
 * Invariant: `toBytes(text) === bytes`. If line endings are mixed, each CR stays in the text as a visible character.
 * @param {Bytes} bytes
 */
export function editable(bytes) {
  const raw = decode(bytes)
  if (raw === null) return null
  const bom = raw.startsWith('\ufeff') ? '\ufeff' : ''
  const newline = raw.includes('\r\n') && !/\r(?!\n)|(?<!\r)\n/.test(raw) ? '\r\n' : '\n'
  const text = raw.slice(bom.length).replaceAll(newline, '\n')
  return {
    text,
    hasBom: bom !== '',
    format: `UTF-8${bom && ' with BOM'}, ${text.includes('\r') ? 'mixed line endings' : newline === '\n' ? 'LF' : 'CRLF'}`,
    /** @param {string} edited */
    toBytes: edited => encode(bom + edited.replaceAll('\n', newline)),
  }
}
