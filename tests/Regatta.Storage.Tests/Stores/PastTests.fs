/// Earlier states of a table whose changelog is compacted.
module Regatta.Storage.Tests.PastTests

open System
open System.Collections.Generic
open System.Collections.Immutable
open Expecto
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Changes
open Regatta.Core.Codecs
open Regatta.Core.Queries
open Regatta.Storage
open Regatta.Storage.Stores
open Regatta.Testing

let private keys = [| for letter in 'a' .. 'l' -> Bytes.ofText (string letter) |]

let private content (store: TableStore) =
    use view = store.OpenView()
    Map [ for key, header, value in Store.content view -> key, (header, value) ]

/// The table at an earlier revision; None: the changelog has lost it.
let private contentAt (store: TableStore) revision =
    try
        let past = PastRecordReconstructor(store, revision, store.Revision)

        while past.TryReadMore 500 do
            ()

        (content store, past.Records)
        ||> Seq.fold (fun found (KeyValue(key, record: KeyRecord | null)) ->
            match record with
            | null -> Map.remove (Bytes.toText key) found
            | record -> Map.add (Bytes.toText key) (record.Header, Bytes.toText record.Value) found)
        |> Some
    with :? RevisionCompactedException ->
        None

let private command (draw: Random) number : TableCommand =
    let key () = ReadOnlyMemory keys[draw.Next keys.Length]

    match draw.Next 12 with
    | 0 -> DeleteRangeCommand(KeyRange.Single(key ()), false, false)
    | 1 -> DeleteRangeCommand(KeyRange.Interval(key (), key ()), false, false)
    | 2 ->
        let put value = TxnOp.Put(key (), ReadOnlyMemory(Bytes.ofText $"{number} {value}"), false) :> TxnOp
        TxnCommand(ImmutableArray.Empty, ImmutableArray.Create(put 1, put 2, put 3), ImmutableArray.Empty)
    // Most keys are written seldom, so that the changelog forgets who wrote them.
    | _ -> PutCommand(ReadOnlyMemory keys[draw.Next 2], ReadOnlyMemory(Bytes.ofText $"{number}"), false)

let private apply (store: TableStore) (command: TableCommand) =
    let writer = EntryWriter()
    writer.Append command
    TableStateMachine(store, Guid.Empty).Apply(ReadOnlySpan [| CommittedEntry(store.Applied.Index + 1L, 1L, writer.ToPayload(), null) |])

/// Applies the changelog of one store to another, in pages of a random size.
let private follow (draw: Random) (leader: TableStore) (follower: TableStore) =
    let reader = leader.OpenChanges(follower.Revision + 1L, ChangeParts.ChangesAndOrigin)

    while follower.Revision < leader.Revision do
        match reader.Read(draw.Next(1, 200)) with
        | :? ChangelogRead.Records as page ->
            let commands = [ for item in page.Items -> ChangeCodec.Read(item.Record).ToCommand() ]
            apply follower (ReplicatedBatch(Store.incarnation, follower.Revision, commands.ToImmutableArray()))
        | other -> failtest $"%A{other} after revision {follower.Revision} (seed {Seed.current})"

let private breaks =
    testCase "history breaks keep the changelog readable across compactions and restarts, and skipped revisions have no content" (fun () ->
        use scratch = new TempDirectory()
        use environment = Store.environment StorageOptions.Default
        use follower = Store.openAt (scratch.PathOf "follower") environment
        let draw = Random Seed.current
        let limits = ChangelogLimits(40L, Nullable(), Nullable())
        let states = ResizeArray [ 0L, Map.empty ]
        let mutable latest = HistoryBreak()

        for _ in 1 .. Scale.pick 12 300 do
            use store = Store.openAt (scratch.PathOf "leader") environment
            Expect.equal store.Break latest "the break after a restart"

            for step in 0 .. draw.Next 15 do
                store.UpdateValueSaveCutoff limits

                if states.Count = 1 || draw.Next 10 = 0 then
                    let historyBreak =
                        BreakCommand(store.Revision + 1000L, SiteEpoch(), Store.incarnation, PreviousBreakRevision = latest.Revision)

                    latest <- HistoryBreak(historyBreak.TargetRevision, store.Revision, latest.Revision)
                    apply store historyBreak

                    apply
                        store
                        (BreakCommand(
                            historyBreak.TargetRevision + 5L,
                            SiteEpoch(),
                            Store.incarnation,
                            PreviousBreakRevision = historyBreak.PreviousBreakRevision
                        ))

                    Expect.equal
                        (store.Revision, store.CompactRevision)
                        (historyBreak.TargetRevision, historyBreak.TargetRevision)
                        "a second proposer changes nothing"

                    Expect.isNone (contentAt store (historyBreak.TargetRevision - 1L)) "a skipped revision"

                    Expect.equal
                        (store.ReadChainHash(latest.RevisionBeforeBreak + 1L).Chain)
                        store.Applied.Chain
                        "has the hash of the break"
                else
                    apply store (command draw step)

                states.Add((store.Revision, content store))
                store.CompactChangelog limits |> ignore
                let revision, expected = states[max 0 (states.Count - 1 - draw.Next 19)]
                Expect.equal (contentAt store revision) (Some expected) $"revision {revision} (seed {Seed.current})"

            follow draw store follower

            Expect.equal
                (follower.Applied.Chain, follower.Break, content follower)
                (store.Applied.Chain, latest, content store)
                "a follower"

            store.Flush())

let tests =
    testList
        "the past"
        [ breaks

          testCase "half of the changelog's revisions can always be restored, and the others exactly or not at all" (fun () ->
              use scratch = new TempDirectory()
              use environment = Store.environment StorageOptions.Default
              use store = TableStore.Open(scratch.PathOf "table", Store.incarnation, environment)
              let machine = TableStateMachine(store, Guid.Empty)
              let draw = Random Seed.current
              let limits = ChangelogLimits(60L, Nullable(), Nullable())
              store.UpdateValueSaveCutoff limits
              let states = Dictionary<int64, _>()
              states[0L] <- content store
              let mutable lost = 0
              let mutable older = 0

              for number in 1L .. int64 (Scale.pick 1_500 15_000) do
                  let writer = EntryWriter()
                  writer.Append(command draw number)
                  machine.Apply(ReadOnlySpan [| CommittedEntry(number, 1L, writer.ToPayload(), null) |])
                  states[store.Revision] <- content store
                  store.UpdateValueSaveCutoff limits
                  store.CompactChangelog limits |> ignore
                  let distance = int64 (draw.Next 80)
                  let revision = max 0L (store.Revision - distance)

                  match contentAt store revision with
                  | Some found ->
                      Expect.equal found states[revision] $"revision {revision}, seen from {number} (seed {Seed.current})"
                      if distance > 30L then older <- older + 1
                  | None ->
                      Expect.isGreaterThan distance 29L $"revision {revision} is not to be lost at {number} (seed {Seed.current})"
                      lost <- lost + 1

              Expect.isGreaterThan (min lost older) 10 "revisions that were lost, and older ones that were not") ]
