// Sites below their relays.

/**
 * Gives each entry its `relay` and its `descendants`. Reports differ in age, so they may form a cycle; it is cut at one site.
 * @param {SiteEntry[]} all
 */
export function linkRelays(all) {
  const byId = new Map(all.map(entry => [entry.site.id, entry]))
  for (const entry of all) {
    const upstream = byId.get(entry.site.upstream)
    entry.descendants = []
    if (upstream && !upstream.site.leads && !entry.site.leads && !pathFrom(upstream).includes(entry)) entry.relay = upstream
  }
  for (const entry of all) pathFrom(entry.relay).forEach(relay => relay.descendants.push(entry))
}

/**
 * An entry and its relays, upwards.
 * @param {SiteEntry} [entry]
 */
export function pathFrom(entry) {
  const path = []
  for (; entry; entry = entry.relay) path.push(entry)
  return path
}

/**
 * These entries, each after its relays. Branches keep the order of their first entries.
 * @param {SiteEntry[]} chosen
 */
export function inTreeOrder(chosen) {
  const shown = [...new Set(chosen.flatMap(pathFrom))]
  /** @param {SiteEntry} [relay] @returns {SiteEntry[]} */
  const branch = relay => shown.filter(entry => entry.relay === relay).flatMap(entry => [entry, ...branch(entry)])
  return branch(undefined)
}

/**
 * For example "2 unhealthy, 47 healthy".
 * @param {SiteEntry[]} entries
 */
export function countByHealth(entries) {
  const words = entries.map(entry => entry.style.label.toLowerCase())
  return [...new Set(words)].map(label => `${words.filter(other => other === label).length} ${label}`).join(', ')
}
