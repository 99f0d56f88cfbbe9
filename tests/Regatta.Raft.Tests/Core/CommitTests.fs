/// When a leader commits: Raft dissertation, sections 3.6.2 and 3.10.
module Regatta.Raft.Tests.CommitTests

open Expecto
open Regatta.Raft.Core

let private options = FlowControlOptions(MaxEntriesPerMessage = 100, MaxEntriesInFlight = 100)

/// Node 1 leads term 3, with a log of these terms and one more entry if it proposes; how far it commits when the disks of all nodes have so much.
let private committed (terms: int64 list) proposes (durable: int64 list) =
    let members = Membership(NodeSet.Of [ 1 .. durable.Length ])
    let core = RaftCore(1, HardState(2L, 0), LogTermIndex(0L, 0L, members, List.map EntryHeader terms), 0L, options)
    core.Receive(Message(MessageKind.Campaign, 2, 1, 2L)) |> ignore

    for voter in 2 .. durable.Length do
        core.Receive(Message(MessageKind.VoteReply, voter, 1, 3L, IsGrantedOrAccepted = true)) |> ignore

    if proposes then core.Propose() |> ignore
    if durable.Head = core.LogTerms.LastIndex then core.OnPersisted core.LogEnd

    for voter in 2 .. durable.Length do
        core.Receive(
            Message(MessageKind.AppendReply, voter, 1, 3L, IsGrantedOrAccepted = true, IsMember = true, Index = durable[voter - 1])
        )
        |> ignore

    core.CommitIndex

let private cases =
    [ "a single node: what its disk has", [], true, [ 1L ], 1L
      "a single node: nothing before the sync", [], true, [ 0L ], 0L
      "of three, the leader's disk and another one", [], true, [ 1L; 1L; 0L ], 1L
      "of three, two followers without the leader's disk", [], true, [ 0L; 1L; 1L ], 1L
      "of three, the leader's disk alone", [], true, [ 1L; 0L; 0L ], 0L
      "of five, three disks", [], true, [ 1L; 1L; 1L; 0L; 0L ], 1L
      "of five, two disks", [], true, [ 1L; 1L; 0L; 0L; 0L ], 0L
      "of four, two disks are no majority", [], true, [ 1L; 1L; 0L; 0L ], 0L
      "an entry of an older term is not committed by counting", [ 1L; 2L ], false, [ 2L; 2L; 2L ], 0L
      "it is committed with an entry of this term", [ 1L; 2L ], true, [ 3L; 3L; 0L ], 3L
      "a follower that says it has more than there is", [], true, [ 1L; 5L; 0L ], 1L
      "an entry of this term that only the leader has commits nothing", [ 1L; 2L ], true, [ 3L; 2L; 2L ], 0L ]

let tests =
    testList
        "commits"
        [ for name, terms, proposes, durable, expected in cases ->
              testCase name (fun () -> Expect.equal (committed terms proposes durable) expected "commit index") ]
