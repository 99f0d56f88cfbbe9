// Sites below their relays.

/**
 * Gives each entry its `relay` and the entries `below` it. Reports differ in age, so they may form a cycle; it is cut at one site.
 * @param {SiteEntry[]} all
 */
export function link(all) {
  const byId = new Map(all.map(one => [one.site.id, one]))
  for (const one of all) {
    const upstream = byId.get(one.site.upstream)
    one.below = []
    if (upstream && !upstream.site.leads && !one.site.leads && !pathFrom(upstream).includes(one)) one.relay = upstream
  }
  for (const one of all) pathFrom(one.relay).forEach(relay => relay.below.push(one))
}

/**
 * An entry and its relays, upwards.
 * @param {SiteEntry} [one]
 */
export function pathFrom(one) {
  const path = []
  for (; one; one = one.relay) path.push(one)
  return path
}

/**
 * These entries, each after its relays. Branches keep the order of their first entries.
 * @param {SiteEntry[]} chosen
 */
export function arrange(chosen) {
  const shown = [...new Set(chosen.flatMap(pathFrom))]
  /** @param {SiteEntry} [relay] @returns {SiteEntry[]} */
  const branch = relay => shown.filter(one => one.relay === relay).flatMap(one => [one, ...branch(one)])
  return branch(undefined)
}

/**
 * For example "2 unhealthy, 47 healthy".
 * @param {SiteEntry[]} entries
 */
export function tally(entries) {
  const words = entries.map(one => one.look.word.toLowerCase())
  return [...new Set(words)].map(word => `${words.filter(other => other === word).length} ${word}`).join(', ')
}
