// Sites below their relays. An entry is `{ site, look }`.

/** Gives each entry its `relay` and the entries `below` it. Reports differ in age, so they may form a cycle; it is cut at one site. */
export function link(all) {
  const byId = new Map(all.map(one => [one.site.id, one]))
  for (const one of all) {
    const upstream = byId.get(one.site.upstream)
    one.below = []
    if (upstream && !upstream.site.leads && !one.site.leads && !pathFrom(upstream).includes(one)) one.relay = upstream
  }
  for (const one of all) pathFrom(one.relay).forEach(relay => relay.below.push(one))
}

/** An entry and its relays, upwards. */
export function pathFrom(one) {
  const path = []
  for (; one; one = one.relay) path.push(one)
  return path
}

/** These entries, each after its relays. Branches keep the order of their first entries. */
export function arrange(chosen) {
  const shown = [...new Set(chosen.flatMap(pathFrom))]
  const branch = relay => shown.filter(one => one.relay === relay).flatMap(one => [one, ...branch(one)])
  return branch(undefined)
}

/** For example "2 unhealthy, 47 healthy". */
export function tally(entries) {
  const words = entries.map(one => one.look.word.toLowerCase())
  return [...new Set(words)].map(word => `${words.filter(other => other === word).length} ${word}`).join(', ')
}
