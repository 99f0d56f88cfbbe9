// Names the site in the header and in the tab's title, and the user in the header.
// The address stands in for the site until the node has answered.

import { call } from './api.js'
import { setText } from './page.js'

/** @type {string} */ let site
/** @type {boolean} */ let isFetching
/** @type {string[]} */ let titles = []

/** @param {...string} parts */
export function showTitle(...parts) {
  titles = parts
  setText(document.getElementById('site'), site ? `Site ${site}` : location.host)
  document.title = [site || location.host, ...parts, 'Regatta'].filter(Boolean).join(' – ')
}

/**
 * Call it after each refresh: a site with access rules tells its name only to a user who has signed in.
 * @param {boolean} [isNewUser]
 */
export async function refreshHeader(isNewUser) {
  if ((site && !isNewUser) || isFetching) return
  isFetching = true
  const user = call('regatta.v1ext.Access/GetSignIn', {}, AbortSignal.timeout(10_000)).then(reply => reply.name ?? '', () => '')
  site = await call('regatta.v1.Cluster/MemberList', {}, AbortSignal.timeout(10_000)).then(reply => reply.cluster, () => '')
  setText(document.getElementById('user'), await user)
  isFetching = false
  showTitle(...titles)
}
