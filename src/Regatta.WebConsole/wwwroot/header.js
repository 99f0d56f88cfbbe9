// Names the site in the header and in the tab's title, and the user in the header.
// The address stands in for the site until the node has answered.

import { setText } from './page.js'

/** @type {string} */ let site
/** @type {string[]} */ let titles = []

/** @param {...string} parts */
export function showTitle(...parts) {
  titles = parts
  setText(document.getElementById('site'), site ? `Site ${site}` : location.host)
  document.title = [site || location.host, ...parts, 'Regatta'].filter(Boolean).join(' – ')
}

/**
 * Also forgets the site's name: a site with access rules tells it only to a user who has signed in.
 * @param {string} name
 */
export function showUser(name) {
  setText(document.getElementById('user'), name)
  site = undefined
  showTitle(...titles)
}

/** @param {string} name */
export function showSite(name) {
  site = name
  showTitle(...titles)
}
