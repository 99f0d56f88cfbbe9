/// The calls that concern all nodes of the site.
module Regatta.Node.Tests.SiteCalls

open System
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.V1Ext
open Regatta.RaftLog
open Regatta.Node.Tests.CallRow

let private moveLeader (request: MoveLeaderRequest) (node: RunningNode) = node.Clients.Site.MoveLeaderAsync(request).ResponseAsync :> Task

let private hash (request: TableHashRequest) (node: RunningNode) = node.Clients.Site.TableHashAsync(request).ResponseAsync :> Task

/// What the calls that name a table have in common.
let private siteCalls call (send: ByteString -> RunningNode -> Task) =
    [ row call Plain "`table` is empty" invalid "table must be set" (send ByteString.Empty)
      row call Plain "the table does not exist" StatusCode.NotFound "table not found" (send (Bytes.text "none"))
      damaged call (send t)
      failed call (send t) ]

let private moves =
    [ row "MoveLeader" Plain "the node is the leader already" StatusCode.OK "" (moveLeader (MoveLeaderRequest(Table = t, NodeId = 1UL)))
      row
          "MoveLeader"
          Plain
          "`node_id` is not a node of the site"
          invalid
          "node_id 7 is not a node of this site; its nodes are 1"
          (moveLeader (MoveLeaderRequest(Table = t, NodeId = 7UL)))
      row
          "MoveLeader"
          (Table(Refuses(GroupFailure.NoLeader, "node 1 does not take the leadership")))
          "the node cannot become the leader at present"
          StatusCode.Unavailable
          "node 1 does not take the leadership"
          (moveLeader (MoveLeaderRequest(Table = t, NodeId = 1UL)))
      row
          "MoveLeader"
          (Table Hangs)
          "the node did not become the leader before the deadline"
          StatusCode.DeadlineExceeded
          "the deadline passed: node 1 may still become the leader; check with `regatta table list --raft`"
          (moveLeader (MoveLeaderRequest(Table = t, NodeId = 1UL))) ]
    @ siteCalls "MoveLeader" (fun table -> moveLeader (MoveLeaderRequest(Table = table, NodeId = 1UL)))

let private hashes =
    [ row "TableHash" Plain "the newest revision" StatusCode.OK "" (hash (TableHashRequest(Table = t)))
      row "TableHash" Plain "a past revision: only chain hashes" StatusCode.OK "" (hash (TableHashRequest(Table = t, Revision = 1UL)))
      row
          "TableHash"
          Plain
          "`revision` is above 2^63-1"
          invalid
          "revision must be at most 2^63-1"
          (hash (TableHashRequest(Table = t, Revision = UInt64.MaxValue)))
      row
          "TableHash"
          ShortChangelog
          "`revision` has left the changelog on every node"
          StatusCode.FailedPrecondition
          "revision 1 is too old: this node's changelog starts at revision 3; use revision 3 or later, or 0 for the newest"
          (hash (TableHashRequest(Table = t, Revision = 1UL)))
      row
          "TableHash"
          ShortDeadline
          "no node reached `revision` before the deadline"
          StatusCode.Unavailable
          "this node did not reach revision 1000000 of the table within the deadline (it is at ...); check that the revision exists, or try again later"
          (hash (TableHashRequest(Table = t, Revision = 1000000UL)))
      row
          "TableHash"
          (Table Endless)
          "no node could hash the whole table before the deadline"
          StatusCode.DeadlineExceeded
          "the deadline passed before this node finished hashing the table; use a longer timeout"
          (hash (TableHashRequest(Table = t)))
      row
          "TableHash"
          (Table RunsAhead)
          "the newest revision, and the table changes too fast to hash all nodes at one revision"
          StatusCode.Unavailable
          "cannot compare the nodes' copies, because the table changes too fast: 8 attempts to hash them at the same revision failed; try again when there are fewer writes"
          (hash (TableHashRequest(Table = t)))
      row
          "TableHash"
          (Table(Refuses(GroupFailure.NoLeader, "node 1: the table has no leader")))
          "the newest revision, and the table has no leader"
          StatusCode.Unavailable
          "node 1: the table has no leader..."
          (hash (TableHashRequest(Table = t)))
      row
          "TableHash"
          (Table Hangs)
          "the newest revision, and the deadline passed before it was determined"
          StatusCode.DeadlineExceeded
          "the deadline passed: the node could not confirm in time that its data is current; try again, or use a serializable (local) read"
          (hash (TableHashRequest(Table = t))) ]
    @ siteCalls "TableHash" (fun table -> hash (TableHashRequest(Table = table)))

let private followings =
    let following (node: RunningNode) = node.Clients.Site.FollowingAsync(FollowingRequest()).ResponseAsync :> Task

    [ row "Following" Plain "at any site" StatusCode.OK "" following
      row "Following" (Table(Refuses(GroupFailure.NoLeader, "the group has no leader"))) "a table has no leader" StatusCode.OK "" following
      row "Following" Damaged "a table's files are damaged" StatusCode.OK "" following
      failed "Following" following ]

let private adoptions =
    let adopt table (node: RunningNode) = node.Clients.Site.AdoptAsync(AdoptRequest(Table = table)).ResponseAsync :> Task

    [ row
          "Adopt"
          Plain
          "at the leader site"
          StatusCode.FailedPrecondition
          "`regatta table adopt` works only at a follower site, but this is the leader site; run it at the site whose copy of the table you want to replace with the leader site's"
          (adopt t)
      row "Adopt" WithToken "without the token" StatusCode.Unauthenticated "Request unauthenticated with bearer" (adopt t) ]
    @ siteCalls "Adopt" adopt

let rows: Row list = moves @ hashes @ followings @ adoptions
