/// Earlier revisions can be read as they were, and a follower site has the same history, with leases, restarts and compactions in between.
module Regatta.Storage.Tests.KeyHistoryTests

open System
open System.Collections.Generic
open System.Collections.Immutable
open Expecto
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Changes
open Regatta.Core.Codecs
open Regatta.Storage
open Regatta.Storage.Rocks
open Regatta.Storage.Stores
open Regatta.Storage.Tests
open Regatta.Testing

let private bytes (text: string) = ReadOnlyMemory(Bytes.ofText text)
let private pick (random: Random) (items: 'a array) = items[random.Next items.Length]

/// Zero bytes in keys, and keys that begin alike, would disturb an order that does not expect them.
let private keys = [| "a"; "a\000"; "a\000b"; "a\001"; "ab"; "b"; "c"; "c\000" |]

let private operation (random: Random) : TxnOp =
    let key = bytes (pick random keys)

    match random.Next 8 with
    | 0 -> TxnOp.DeleteRange(KeyRange.Single key, false, true)
    | 1 -> TxnOp.DeleteRange(KeyRange.Interval(key, bytes (pick random keys)), false, true)
    | 2 -> TxnOp.Put(key, bytes $"v{random.Next 100}", false, LeaseId = int64 (random.Next 4))
    | _ -> TxnOp.Put(key, bytes $"v{random.Next 100}", false)

/// Commands of both APIs. Some are refused, some change nothing.
let private command (random: Random) : TableCommand =
    let operations () = [| for _ in 1 .. random.Next(1, 4) -> operation random |].ToImmutableArray()

    match random.Next 12 with
    | 0 -> GrantLeaseCommand(int64 (random.Next(1, 4)), int64 (random.Next(2, 9)))
    | 1 -> RevokeLeaseCommand(int64 (random.Next(1, 4)), 0L, 0L)
    | 2
    | 3
    | 4 -> TxnCommand(ImmutableArray.Empty, operations (), ImmutableArray.Empty, IsEtcd = true)
    | 5 -> DeleteRangeCommand(KeyRange.Interval(bytes "a", bytes "b"), false, false)
    | 6 -> DummyCommand()
    | _ -> PutCommand(bytes (pick random keys), bytes $"v{random.Next 100}", false)

type private ResultReceiver() =
    member val Result: CommandResult = Unchecked.defaultof<_> with get, set

    interface ICommandResultSink with
        member resultReceiver.SetResultAt(_, result) = resultReceiver.Result <- result

/// A table whose process ends now and then; what was not flushed is applied again.
type RestartingTable(directory: string, environment: StorageEnvironment) =
    let log = List<byte array>()

    let opened () =
        let store = TableStore.Open(directory, Store.incarnation, environment)
        store.OpenHistory()
        store, TableStateMachine(store, Guid.Empty)

    let mutable store, machine = opened ()

    let replay (resultReceiver: ResultReceiver | null) =
        while store.Applied.Index < int64 log.Count do
            let index = store.Applied.Index + 1L
            let receiver = if index = int64 log.Count then resultReceiver else null
            machine.Apply(ReadOnlySpan [| CommittedEntry(index, 1L, ReadOnlyMemory log[int index - 1], receiver) |])

    member _.Store = store

    member _.Apply(command: TableCommand) =
        let writer = EntryWriter()
        writer.Append command
        log.Add(writer.ToPayload().ToArray())
        let resultReceiver = ResultReceiver()
        replay resultReceiver
        resultReceiver.Result

    member _.Restart(flushes: bool) =
        if flushes then store.Flush()
        store.Dispose()
        let next, applier = opened ()
        store <- next
        machine <- applier
        replay null

    interface IDisposable with
        member _.Dispose() = store.Dispose()

let private checkRandomHistory (random: Random) =
    use scratch = new TempDirectory()
    use environment = Store.environment StorageOptions.Default
    use leader = new RestartingTable(scratch.PathOf "leader", environment)
    use follower = new RestartingTable(scratch.PathOf "follower", environment)
    let contents = Dictionary<int64, _>()

    let recordContent () =
        use view = leader.Store.OpenView()
        contents[view.Revision] <- Store.content view

    for _ in 1..300 do
        leader.Apply(command random) |> ignore
        recordContent ()
        if random.Next 60 = 0 then leader.Restart(random.Next 2 = 0)

        // The follower site gets what it lacks, as the changelog has it.
        if random.Next 5 = 0 then
            let before = follower.Store.Revision
            let reader = ChangelogReader(leader.Store, before + 1L, ChangeParts.ChangesAndOrigin)

            match reader.Read 1_000_000 with
            | :? ChangelogRead.Records as read ->
                let commands = [| for record in read.Items -> (ChangeCodec.Read record.Record).ToCommand() |]
                follower.Apply(ReplicatedBatch(Store.incarnation, before, commands.ToImmutableArray())) |> ignore
            | _ -> ()

            Expect.equal follower.Store.Applied.Chain leader.Store.Applied.Chain "the follower site has the same history"
            if random.Next 10 = 0 then follower.Restart(random.Next 2 = 0)

    for KeyValue(revision, content) in contents do
        for store in [ leader.Store; follower.Store ] do
            if revision > 0L && revision <= store.Revision then
                use past = nonNull (store.OpenViewAt revision)
                Expect.equal (Store.content past) content $"revision {revision}"

                for key in keys do
                    let mutable header = RecordHeader()
                    let found = past.TryGetHeader(ReadOnlySpan(Bytes.ofText key), &header)
                    let expected = content |> List.tryPick (fun (name, header, _) -> if name = key then Some header else None)
                    Expect.equal (if found then Some header else None) expected $"key %A{key} at revision {revision}"

let private isReadable (store: TableStore) revision =
    match store.OpenViewAt revision with
    | null -> false
    | past ->
        past.Dispose()
        true

let private limits revisions = ChangelogLimits(Nullable revisions, Nullable(), Nullable())

let private compacted =
    testCase "what compactions have deleted is refused, also with greater limits after a restart" (fun () ->
        use scratch = new TempDirectory()
        use environment = Store.environment StorageOptions.Default
        use table = new RestartingTable(scratch.PathOf "table", environment)
        table.Store.UpdateValueSaveCutoff(limits 20_000L)

        for number in 1..45_000 do
            table.Apply(PutCommand(bytes $"k{number % 9_000}", bytes (string number), false)) |> ignore

            if number % 1000 = 0 then
                table.Store.UpdateValueSaveCutoff(limits 20_000L)
                table.Store.CompactChangelog(limits 20_000L) |> ignore

        let check () =
            let mutable readable = 0

            for revision in 1L..1_000L..45_000L do
                match table.Store.OpenViewAt revision with
                | null -> ()
                | past ->
                    use past = past
                    readable <- readable + 1
                    // Each key was written in one of the nine thousand revisions before.
                    let expected = [ for number in max 1L (revision - 8_999L) .. revision -> string number ] |> List.sort
                    let found = [ for _, _, value in Store.content past -> value ] |> List.sort
                    Expect.equal found expected $"revision {revision}"

            readable

        let before = check ()
        Expect.isGreaterThanOrEqual before 9 "at least the newer half of the changelog"
        table.Restart true
        table.Store.UpdateValueSaveCutoff(limits 1_000_000L)
        Expect.isLessThanOrEqual (check ()) before "nothing comes back")

let private others =
    [ testCase "a table without a history refuses earlier revisions, and begins a new one when it gets one again" (fun () ->
          use scratch = new TempDirectory()
          use environment = Store.environment StorageOptions.Default

          let using' (keeps: bool) body =
              use store = Store.openAt (scratch.PathOf "table") environment
              if keeps then store.OpenHistory()
              body store (TableStateMachine(store, Guid.Empty))
              store.Flush()

          let put (store: TableStore) (machine: TableStateMachine) value =
              let writer = EntryWriter()
              writer.Append(PutCommand(bytes "k", bytes value, false))
              machine.Apply(ReadOnlySpan [| CommittedEntry(store.Applied.Index + 1L, 1L, writer.ToPayload(), null) |])

          using' true (fun store machine ->
              put store machine "1"
              put store machine "2"
              Expect.isTrue (isReadable store 1L) "has one")

          using' false (fun store machine ->
              put store machine "3"
              Expect.isFalse (isReadable store 2L) "has none")

          using' true (fun store machine ->
              put store machine "4"
              Expect.isFalse (isReadable store 2L) "the change of revision 3 is missing"
              use past = nonNull (store.OpenViewAt 3L)
              Expect.equal [ for _, _, value in Store.content past -> value ] [ "3" ] "since then all are there"))

      testCase "checkpoints of leases and their count survive a restart, and a tracker sees each grant and removal" (fun () ->
          use scratch = new TempDirectory()
          use environment = Store.environment StorageOptions.Default
          use table = new RestartingTable(scratch.PathOf "table", environment)
          let tracker = table.Store.TrackLeaseChanges()
          let scope = table.Store.Applied.GetLeaseScope()
          let deadlines = Collections.Immutable.ImmutableArray.Create(LeaseDeadline(-1L, 1L, 901L), LeaseDeadline(8L, 2L, 5L))
          table.Apply(GrantLeaseCommand(-1L, 50L, EndsWithLastKey = true)) |> ignore
          table.Apply(GrantLeaseCommand(8L, 50L)) |> ignore
          table.Apply(CheckpointLeasesCommand(1L, LeaseClock(scope, 300L), deadlines)) |> ignore
          Expect.equal (set (tracker.Take()), table.Store.LeaseCount) (set [ -1L; 8L ], 2) "after the grants"
          table.Apply(RevokeLeaseCommand(8L, 0L, 0L)) |> ignore
          Expect.equal (set (tracker.Take()), table.Store.LeaseCount) (set [ 8L ], 1) "after the revocation"
          table.Restart true
          table.Apply(GrantLeaseCommand(8L, 50L)) |> ignore
          Expect.isTrue tracker.IsStopped "the tracker of the closed store"
          let expected = [ LeaseCheckpoint(); LeaseCheckpoint(scope, 901L, true) ]
          Expect.equal [ for lease in table.Store.ReadLeases false -> lease.Checkpoint ] expected "all leases"
          Expect.equal [ for id in [ 8L; -1L ] -> (nonNull (table.Store.ReadLease id)).Checkpoint ] expected "each lease"
          Expect.equal (table.Store.ReadLeaseClock()) (LeaseClock(scope, 300L)) "the clock"
          table.Restart true
          Expect.equal table.Store.LeaseCount 2 "the count")

      testCase "a scan of a lease's keys skips ahead as asked, and stays within the lease" (fun () ->
          use scratch = new TempDirectory()
          use environment = Store.environment StorageOptions.Default
          use table = new RestartingTable(scratch.PathOf "table", environment)

          for lease, keys in [ 7L, [ 1uy .. 6uy ]; 8L, [ 9uy ] ] do
              table.Apply(GrantLeaseCommand(lease, 50L)) |> ignore

              for key in keys do
                  let put: TxnOp = TxnOp.Put(ReadOnlyMemory [| key |], bytes "v", false, LeaseId = lease)

                  table.Apply(TxnCommand(ImmutableArray.Empty, ImmutableArray.Create put, ImmutableArray.Empty, IsEtcd = true)) |> ignore

          let scan (next: byte -> byte array) =
              let visited = ResizeArray()

              let visit (key: ReadOnlyMemory<byte>) =
                  visited.Add key.Span[0]
                  ReadOnlyMemory(next key.Span[0])

              table.Store.ScanLeaseKeys(7L, visit)
              List.ofSeq visited

          Expect.equal (scan (fun key -> [| key + 2uy |])) [ 1uy; 3uy; 5uy ] "every second key"
          Expect.equal (scan (fun _ -> [||])) [ 1uy ] "after an empty key")

      testCase "the expiry of a lease does not end a later lease with the same id, also after a restart" (fun () ->
          use scratch = new TempDirectory()
          use environment = Store.environment StorageOptions.Default
          use table = new RestartingTable(scratch.PathOf "table", environment)

          let grant () =
              table.Apply(GrantLeaseCommand(7L, 5L)) |> ignore
              (Seq.exactlyOne (table.Store.ReadLeases false)).GrantIndex

          let expires granted = table.Apply(RevokeLeaseCommand(7L, 1L, granted)) :? AcceptedResult
          let first = grant ()
          table.Apply(RevokeLeaseCommand(7L, 0L, 0L)) |> ignore
          let second = grant ()
          Expect.isFalse (expires first) "the first lease is gone already"
          table.Restart true
          Expect.isFalse (expires first) "after a restart"
          Expect.isTrue (expires second) "the second lease")

      testCase "a key of some megabytes can be looked for" (fun () ->
          use scratch = new TempDirectory()
          use environment = Store.environment StorageOptions.Default
          use table = new RestartingTable(scratch.PathOf "table", environment)
          table.Apply(PutCommand(bytes "k", bytes "1", false)) |> ignore
          use past = nonNull (table.Store.OpenViewAt 1L)
          let mutable header = RecordHeader()
          Expect.isFalse (past.TryGetHeader(ReadOnlySpan(Array.create (8 <<< 20) 0uy), &header)) "not there") ]

let tests =
    testList
        "history of keys"
        (testCase "all revisions can be read as they were, at the leader site and at a follower site" (fun () ->
            for round in 1 .. Scale.pick 2 300 do
                checkRandomHistory (Random(Seed.current + round)))
         :: Tier.medium compacted
         :: others)
