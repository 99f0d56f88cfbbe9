// Shows names so that two different ones never look the same.

import { printable } from './bytes.js'

// A single space between two characters of a name's part is plain to see. Any other space is not.
const hiddenSpace = /(?<=^|[ /]) | (?=$|[ /])/g
const hiddenCharacter = /(?! )[\s\p{Cc}\p{Default_Ignorable_Code_Point}␣]/gu

/**
 * Marks hidden spaces with ␣, and writes other invisible characters as \u{N}.
 * @param {string} text
 */
export const visibleText = text =>
  text.replace(hiddenCharacter, character => `\\u{${character.codePointAt(0).toString(16)}}`).replace(hiddenSpace, '␣')

/** @param {Bytes} key */
export const keyName = key => visibleText(printable(key))

/**
 * A warning if a new key's name has characters that people will overlook.
 * @param {Bytes} key
 */
export const nameWarning = key =>
  keyName(key) !== printable(key) && `This name has spaces or characters that are hard to see: ${keyName(key)}`
