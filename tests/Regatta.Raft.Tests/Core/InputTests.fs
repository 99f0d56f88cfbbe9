/// Single inputs that scenarios rarely produce: late replies, wrong requests, and limits.
module Regatta.Raft.Tests.InputTests

open System
open System.Collections.Immutable
open Expecto
open Regatta.Raft.Core

let private options = FlowControlOptions(MaxEntriesPerMessage = 2, MaxEntriesInFlight = 3)
let private members = Membership(NodeSet.Of [ 1; 2; 3 ])

/// Node 1, with a snapshot at index 1, and entries 2 and 3. All are of term 1.
let private start term commit =
    RaftCore(1, HardState(term, 0), LogTermIndex(1L, 1L, members, [ EntryHeader 1L; EntryHeader 1L ]), commit, options)

let private sent (core: RaftCore) =
    let messages = ResizeArray<Message>()
    core.TakeMessages messages
    [ for message in messages -> $"{message.Kind} {message.Index} to {message.To}" ]

let private repliesTo (core: RaftCore) message =
    core.Receive message |> ignore
    sent core

let private append index term = Message(MessageKind.Append, 2, 1, 2L, Index = index, LogTerm = term)

let private entries index terms =
    Message(MessageKind.Append, 2, 1, 2L, Index = index, LogTerm = 1L, Entries = ImmutableArray.CreateRange(List.map EntryHeader terms))

let private snapshot index = Message(MessageKind.Snapshot, 2, 1, 2L, Index = index, LogTerm = 1L)
let private accepted index = Message(MessageKind.AppendReply, 2, 1, 2L, IsGrantedOrAccepted = true, IsMember = true, Index = index)
let private refused index last = Message(MessageKind.AppendReply, 2, 1, 2L, Index = index, CommitIndex = last)

/// It follows node 2 in term 2, and has committed entry 2.
let private follower (name: string) body =
    testCase $"a follower {name}" (fun () ->
        let core = start 2L 2L
        repliesTo core (append 2L 1L) |> ignore
        body core)

/// It leads term 2, and has sent its probes.
let private leader (name: string) body =
    testCase $"a leader {name}" (fun () ->
        let core = start 1L 1L
        repliesTo core (Message(MessageKind.Campaign, 2, 1, 1L)) |> ignore
        repliesTo core (Message(MessageKind.VoteReply, 2, 1, 2L, IsGrantedOrAccepted = true)) |> ignore
        body core)

let private followers =
    [ testCase "a core refuses a term or commit index that its log contradicts" (fun () ->
          for term, commit in [ 0L, 1L; 1L, 0L; 1L, 4L ] do
              Expect.throwsT<ArgumentOutOfRangeException> (fun () -> start term commit |> ignore) $"term {term}, commit {commit}")
      follower "reports a leader that contradicts its committed entries, or that its caller refuses" (fun core ->
          for message, accepts in [ append 1L 2L, true; entries 1L [ 2L ], true; append 2L 1L, false; snapshot 9L, false ] do
              Expect.isTrue (core.Receive(message, accepts).HasDiverged) "a contradiction")
      follower "acknowledges a snapshot that it has committed, and does not restore it" (fun core ->
          Expect.equal (repliesTo core (snapshot 2L)) [ "AppendReply 2 to 2" ] "reply"
          Expect.isFalse (core.OnSnapshotInstalled(2L, 1L, members, 2L)) "restored")
      follower "keeps the entries that it has, and acknowledges only those that are synced" (fun core ->
          Expect.equal (core.Receive(entries 2L [ 1L; 2L ])) (ReceiveResult(4L, 0L, false)) "the first new entry"
          let written = core.LogEnd
          Expect.isEmpty (repliesTo core (entries 2L [ 1L; 2L; 2L ])) "before the sync"
          core.OnPersisted written
          Expect.equal (sent core) [ "AppendReply 4 to 2" ] "after the sync")
      follower "compacts its log to a snapshot of its last entry, which is then durable" (fun core ->
          repliesTo core (entries 3L [ 2L ]) |> ignore
          let written = core.LogEnd
          core.OnSnapshotInstalled(4L, 2L, members, 2L) |> ignore
          Expect.equal (core.LogTerms.SnapshotIndex, core.DurableIndex, core.LogEnd) (4L, 4L, written) "the log")
      follower "answers an acknowledgement with NotLeading" (fun core ->
          Expect.equal (repliesTo core (accepted 3L)) [ "NotLeading 0 to 2" ] "reply")
      follower "stops its campaign when it grants a vote" (fun core ->
          core.Campaign()
          Expect.isTrue core.IsLeaderSilent "it doubts its leader"
          repliesTo core (Message(MessageKind.Vote, 2, 1, 2L, Index = 3L, LogTerm = 1L)) |> ignore
          Expect.equal core.Role Role.Follower "role")
      follower "takes the term of a snapshot's sender" (fun core ->
          Expect.isTrue (core.OnSnapshotInstalled(9L, 3L, members, 3L)) "restored"
          Expect.equal (core.Term, sent core) (3L, [ "NewTerm 0 to 2" ]) "term and messages")
      follower "ignores what only a leader can do, a repeated sync, and another node's resignation" (fun core ->
          core.StepDown()
          core.TransferLeadership 3
          core.OnPersisted core.LogEnd
          Expect.stringContains (string (core.ProposeMembership members)) "does not lead" "refusal"
          Expect.isEmpty (repliesTo core (Message(MessageKind.NotLeading, 3, 1, 2L))) "messages"
          Expect.equal (core.LeaderId, core.Transferee, core.HasCommittedInTerm) (2, 0, false) "state")
      follower "doubts its leader after a reconnection, until the next message" (fun core ->
          core.OnMessagesLost 2
          Expect.isTrue core.IsLeaderSilent "before"
          repliesTo core (append 2L 1L) |> ignore
          Expect.isFalse core.IsLeaderSilent "after") ]

let private leaders =
    [ leader "does not campaign, and hands over only to another voter" (fun core ->
          core.Campaign()
          core.TransferLeadership 1
          core.TransferLeadership 4
          Expect.isEmpty (repliesTo core (Message(MessageKind.Campaign, 2, 1, 2L))) "messages"
          Expect.equal (core.Role, core.Transferee, core.IsLeaderSilent) (Role.Leader, 0, false) "state")
      leader "ignores replies that a later one has overtaken" (fun core ->
          Expect.isEmpty (repliesTo core (refused 2L 1L)) "another probe"
          repliesTo core (accepted 3L) |> ignore
          Expect.isEmpty (repliesTo core (accepted 2L) @ repliesTo core (refused 3L 1L)) "messages"
          Expect.equal core.Progress[0].MatchIndex 3L "match index")
      leader "ignores replies and pre-votes of a former term, and replies of strangers" (fun core ->
          for kind, sender, term in [ MessageKind.AppendReply, 2, 1L; MessageKind.PreVote, 2, 1L; MessageKind.AppendReply, 4, 2L ] do
              let before = core.Progress.ToArray()
              core.Receive(Message(kind, sender, 1, term, IsGrantedOrAccepted = true, Index = 3L)) |> ignore
              Expect.equal (core.Progress.ToArray()) before "progress")
      leader "stops counting the entries that a member has lost" (fun core ->
          repliesTo core (accepted 2L) |> ignore
          repliesTo core (refused 3L 1L) |> ignore
          Expect.equal (core.Progress[0].MatchIndex, core.Progress[0].HasConfirmedMembership) (1L, true) "progress")
      leader "offers a snapshot again only to a node that waits for one" (fun core ->
          Expect.isFalse (core.OfferSnapshots()) "before"
          Expect.equal (repliesTo core (refused 3L 0L)) [ "Snapshot 1 to 2" ] "first offer"
          Expect.isEmpty (repliesTo core (refused 3L 0L)) "a repeated refusal"
          Expect.equal (core.OfferSnapshots(), sent core) (true, [ "Snapshot 1 to 2" ]) "second offer")
      leader "limits the entries in flight" (fun core ->
          repliesTo core (accepted 3L) |> ignore
          List.init 9 (fun _ -> core.Propose()) |> ignore
          Expect.equal (sent core) [ "Append 3 to 2"; "Append 5 to 2" ] "messages")
      leader "counts a node as following from its reply until it asks for a pre-vote" (fun core ->
          let following () = [ for progress in core.Progress.ToArray() -> progress.IsFollowing ]
          repliesTo core (accepted 3L) |> ignore
          Expect.equal (following ()) [ true; false ] "before"
          repliesTo core (Message(MessageKind.PreVote, 2, 1, 2L)) |> ignore
          Expect.equal (following ()) [ false; false ] "after") ]

let tests = testList "inputs" (followers @ leaders)
