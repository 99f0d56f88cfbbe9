/// Who gets a vote: Raft dissertation, sections 3.4, 3.6.1 and 9.6.
module Regatta.Raft.Tests.VoteTests

open System.Collections.Generic
open Expecto
open Regatta.Raft.Core

let private options = FlowControlOptions(MaxEntriesPerMessage = 100, MaxEntriesInFlight = 100)
let private members = Membership(NodeSet.Of [ 1; 2; 3 ])
let private learner = Membership(NodeSet.Of [ 2; 3 ], NodeSet.Of [ 1 ])

/// Node 1 is in term 2, with these entries; what it says to node 2.
let private replyTo kind membership vote leader isSilent (term: int64) (terms: int64 list) (index, logTerm) () =
    let core = RaftCore(1, HardState(2L, vote), LogTermIndex(0L, 0L, membership, List.map EntryHeader terms), 0L, options)
    if leader <> 0 then core.Receive(Message(MessageKind.Append, leader, 1, 2L)) |> ignore
    if isSilent then core.MarkLeaderSilent()
    core.Receive(Message(kind, 2, 1, term, Index = index, LogTerm = logTerm)) |> ignore
    let replies = List<Message>()
    core.TakeMessages replies
    (Seq.last replies).IsGrantedOrAccepted

let private vote = replyTo MessageKind.Vote
let private preVote = replyTo MessageKind.PreVote

let private cases =
    [ "a log that is as long, in a new term", true, vote members 0 0 false 3L [ 1L; 2L ] (2L, 2L)
      "a shorter log that ends in a later term", true, vote members 0 0 false 3L [ 1L; 1L ] (1L, 2L)
      "a longer log that ends in an earlier term", false, vote members 0 0 false 3L [ 1L; 2L ] (5L, 1L)
      "a shorter log of the same term", false, vote members 0 0 false 3L [ 1L; 2L; 2L ] (2L, 2L)
      "the same candidate again", true, vote members 2 0 false 2L [] (0L, 0L)
      "a second candidate in a term", false, vote members 3 0 false 2L [] (0L, 0L)
      "a candidate of a former term", false, vote members 0 0 false 1L [] (0L, 0L)
      "another candidate than the leader that was accepted", false, vote members 0 3 false 2L [] (0L, 0L)
      "a node that has no members yet, because it may have lost its disk", false, vote (Membership()) 0 0 false 3L [] (0L, 0L)
      "a learner: it may be a voter by now, and not know it yet", true, vote learner 0 0 false 3L [] (0L, 0L)
      "a pre-vote while a leader is heard of", false, preVote members 0 3 false 2L [] (0L, 0L)
      "a pre-vote when the leader is silent", true, preVote members 0 3 true 2L [] (0L, 0L)
      "a pre-vote for an older log", false, preVote members 0 0 false 2L [ 1L ] (0L, 0L) ]

let tests =
    testList
        "votes"
        [ for name, expected, isGranted in cases do
              testCase name (fun () -> Expect.equal (isGranted ()) expected "granted")

          testCase "two leaders in one term, after older disks were restored: a new term decides" (fun () ->
              let core = RaftCore(1, HardState(2L, 0), LogTermIndex(0L, 0L, members, []), 0L, options)
              core.Receive(Message(MessageKind.Campaign, 2, 1, 2L)) |> ignore
              core.Receive(Message(MessageKind.VoteReply, 2, 1, 3L, IsGrantedOrAccepted = true)) |> ignore
              Expect.equal core.Role Role.Leader "it leads term 3"
              core.Receive(Message(MessageKind.Append, 2, 1, 3L)) |> ignore
              Expect.equal (core.Role, core.Term) (Role.Follower, 4L) "role and term") ]
