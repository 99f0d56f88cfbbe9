// The nodes of this site, and what they lead.

import { ApiError, call } from './api.js'
import { element, table, write } from './page.js'
import { count } from './text.js'

const states = { MEMBER: 'member', JOINING: 'joining', LEAVING: 'leaving' }

export function nodes() {
  const headline = element('h1', {}, 'Nodes')
  const more = element('p', { class: 'soft' })
  const rows = table('Nodes', [['Node'], ['Connected'], ['Leads', 'number'], ['State', 'wide'], ['Client address', 'wide'], ['Peer address', 'wide']])
  const refresh = async signal => {
    const [{ nodes: all = [] }, { members = [], cluster }, status] = await Promise.all([
      call('regatta.v1ext.Site/Nodes', {}, signal), call('regatta.v1.Cluster/MemberList', {}, signal), call('regatta.v1.Cluster/Status', {}, signal).catch(forbidden)])
    // A site of one node has no list.
    const listed = all.length ? all : members.map(member => ({ nodeId: member.id, state: 'MEMBER', isConnected: true }))
    const tables = Object.values(status?.tables ?? {})
    const gone = listed.filter(node => !node.isConnected).length
    write(headline, gone ? `${count(gone, 'node')} of site ${cluster} cannot be reached` : `All nodes of site ${cluster} are connected`)
    write(more, `As seen by ${status ? `node ${status.id}` : 'this node'}. ${(status?.errors ?? []).join('. ')}`)
    rows.show(listed, node => node.nodeId, node => {
      const member = members.find(one => one.id === node.nodeId)
      return [`${node.nodeId}${member?.name ? ` (${member.name})` : ''}`, node.isConnected ? 'yes' : 'no', status ? count(tables.filter(one => one.leader === node.nodeId).length, 'table') : '', states[node.state] ?? 'unknown',
        (member?.clientURLs ?? []).join(' '), node.address ?? '']
    })
  }
  return { content: [headline, more, rows.whole], refresh, interval: 2000 }
}

/** Null for a user who may not see it. */
export function forbidden(error) {
  if (error instanceof ApiError && error.code === 'permission_denied') return null
  throw error
}
