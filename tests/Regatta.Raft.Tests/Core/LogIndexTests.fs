module Regatta.Raft.Tests.LogIndexTests

open System
open Expecto
open FsCheck
open FsCheck.FSharp
open Regatta.Raft.Core
open Regatta.Testing

let private voters = Membership(NodeSet.Of [ 1; 2; 3 ])

type private Change =
    | Append of newTerm: bool * changesMembers: bool
    | Truncate of part: int
    | Compact of part: int

let private changes =
    Gen.frequency
        [ 6,
          Gen.map2
              (fun newTerm members -> Append(newTerm, members))
              (Gen.elements [ true; false; false ])
              (Gen.elements [ true; false; false; false ])
          1, Gen.map Truncate (Gen.choose (0, 100))
          1, Gen.map Compact (Gen.choose (0, 100)) ]
    |> Gen.listOf

/// Terms and memberships of all indexes, in a plain list.
let private matchesListModel (changes: Change list) =
    let log = LogTermIndex(0L, 0L, voters, [])
    let mutable all = [ 0L, voters ]
    let mutable start = 0L

    for change in changes do
        match change with
        | Append(newTerm, changesMembers) ->
            let term = max 1L (fst (List.last all) + (if newTerm then 1L else 0L))
            let members = Membership(NodeSet.Of [ 1; 2; all.Length % 60 + 3 ])
            log.Append(EntryHeader(term, (if changesMembers then members else Membership())))
            all <- all @ [ term, (if changesMembers then members else snd (List.last all)) ]
        | Truncate part when log.LastIndex > start ->
            let from = start + 1L + int64 part * (log.LastIndex - start - 1L) / 100L
            log.TruncateFrom from
            all <- List.truncate (int from) all
        | Compact part ->
            start <- start + int64 part * (log.LastIndex - start) / 100L
            log.CompactTo start
        | Truncate _ -> ()

        Expect.equal log.SnapshotIndex start "start"
        Expect.equal log.LastIndex (int64 all.Length - 1L) "last"
        Expect.equal (log.LastTerm, log.Membership) (List.last all) "the last entry"

        for index in start .. log.LastIndex do
            Expect.equal (log.TermAt index, log.MembershipAt index) all[int index] $"entry {index}"

let tests =
    testList
        "index of a log"
        [ Property.test "knows the term and the membership of every entry" 1000 changes (fun _ -> Seq.empty) matchesListModel
          testCase "refuses what is compacted or not there yet" (fun () ->
              let log = LogTermIndex(3L, 2L, voters, [ EntryHeader 2L ])
              Expect.throwsT<ArgumentOutOfRangeException> (fun () -> log.TermAt 2L |> ignore) "before the start"
              Expect.throwsT<ArgumentOutOfRangeException> (fun () -> log.TermAt 5L |> ignore) "after the end"
              Expect.throwsT<ArgumentOutOfRangeException> (fun () -> log.Append(EntryHeader 1L)) "a lower term") ]
