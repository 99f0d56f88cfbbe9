/// A synced write counts only for the entries that it contains: an index can have another entry by then.
module Regatta.Raft.Tests.PersistedTests

open System.Collections.Generic
open System.Collections.Immutable
open Expecto
open Regatta.Raft.Core

let private members = Membership(NodeSet.Of [ 1; 2; 3 ])
let private options = FlowControlOptions(MaxEntriesPerMessage = 100, MaxEntriesInFlight = 100)

let private append leader (term: int64) (index: int64, logTerm: int64) (terms: int64 list) =
    Message(
        MessageKind.Append,
        leader,
        1,
        term,
        Index = index,
        LogTerm = logTerm,
        Entries = ImmutableArray.CreateRange(Seq.map EntryHeader terms)
    )

/// Up to where node 1 says that its log is durable, in each message since the last call.
let private acknowledged (core: RaftCore) =
    let messages = List<Message>()
    core.TakeMessages messages

    [ for message in messages do
          if message.IsGrantedOrAccepted then message.Index ]

let private cases =
    [ "entries of another leader", (fun (core: RaftCore) -> core.Receive(append 3 2L (1L, 1L) [ 2L; 2L ]) |> ignore)
      "a snapshot and the entries after it",
      (fun core ->
          core.Receive(Message(MessageKind.Snapshot, 3, 1, 2L, Index = 2L, LogTerm = 2L)) |> ignore
          core.OnSnapshotInstalled(2L, 2L, members, 2L) |> ignore
          core.Receive(append 3 2L (2L, 2L) [ 2L ]) |> ignore) ]

let tests =
    testList
        "synced writes"
        [ for name, replace in cases ->
              testCase $"a write that began before {name} replaced its entries acknowledges nothing" (fun () ->
                  let core = RaftCore(1, HardState(1L, 2), LogTermIndex(0L, 0L, members, [ EntryHeader 1L ]), 0L, options)
                  core.Receive(append 2 1L (1L, 1L) [ 1L; 1L ]) |> ignore
                  let old = core.LogEnd
                  replace core
                  acknowledged core |> ignore
                  core.OnPersisted old
                  Expect.isEmpty (acknowledged core) "after the old write"
                  core.OnPersisted core.LogEnd
                  Expect.equal (acknowledged core) [ 3L ] "after the new write") ]
