/// Several processes that use one place of backups at the same time, in random orders of their steps.
module BackupSetTests

open System
open System.Collections.Generic
open System.IO
open System.IO.Hashing
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Microsoft.Extensions.Time.Testing
open Regatta.Backups
open Regatta.Protocol.V1Ext
open Regatta.Testing

/// Lets one waiting step go on at a time.
type private StepScheduler(random: Random) =
    let waiting = List<TaskCompletionSource>()

    member _.WaitForTurn() =
        // Continuations run at once, on the thread that lets the step go on.
        let turn = TaskCompletionSource()
        waiting.Add turn
        turn.Task

    member _.RunNext() =
        let index = random.Next waiting.Count
        let turn = waiting[index]
        waiting.RemoveAt index
        turn.SetResult()

    /// A process that is killed: a step that never ends.
    member _.Kill() = waiting.RemoveAt(random.Next waiting.Count)

    member _.HasWaiting = waiting.Count > 0

/// Files in memory; every call waits for its turn.
type private FakeStorage(scheduler: StepScheduler, time: TimeProvider) =
    let files = SortedDictionary<string, byte array * DateTimeOffset>(StringComparer.Ordinal)

    member _.Files = files

    /// As under a lifecycle rule: how long after its upload a file is announced to be deleted.
    member val Lifetime: TimeSpan option = None with get, set

    interface IBackupStorage with
        member storage.FindExpiryAsync(name, _) =
            Task.FromResult(storage.Lifetime |> Option.map (fun lifetime -> snd files[name] + lifetime) |> Option.toNullable)

        member _.ListAsync(folder, _) =
            task {
                do! scheduler.WaitForTurn()

                return
                    ResizeArray
                        [ for KeyValue(name, (content, written)) in files do
                              if name.StartsWith(folder + "/", StringComparison.Ordinal) then
                                  StoredFile(name.Substring(folder.Length + 1), content.LongLength, written) ]
                    :> IReadOnlyList<StoredFile>
            }

        member _.ReadAsync(name, _) =
            task {
                do! scheduler.WaitForTurn()

                match files.TryGetValue name with
                | true, (content, _) -> return new MemoryStream(content) :> Stream
                | _ -> return raise (FileNotFoundException name)
            }

        member _.WriteAsync(name, write, _) =
            task {
                use content = new MemoryStream()
                do! write.Invoke content
                do! scheduler.WaitForTurn()
                files[name] <- (content.ToArray(), time.GetUtcNow())
            }

        member _.DeleteAsync(name, _) =
            task {
                do! scheduler.WaitForTurn()
                files.Remove name |> ignore
            }

        member _.Dispose() = ()

/// A node with one table, whose files are numbers. Some are replaced from time to time, and may come back.
type private FakeSource(random: Random) =
    let mutable numbers = [ 1; 2; 3 ]

    member _.Change() = numbers <- [ for number in numbers -> if random.Next 3 = 0 then random.Next 12 else number ]

    interface IBackupSource with
        member _.NodeName = null

        member _.CopyCatalogueAsync _ =
            let catalogue = CatalogueCopy()
            catalogue.Tables.Add "table"
            Task.FromResult catalogue

        member _.OpenSnapshotAsync(_, _) =
            let contents = [ for number in numbers -> BitConverter.GetBytes number ]

            let described =
                TableFiles(HistoryId = ByteString.CopyFrom(Array.zeroCreate 16), ChainHash = ByteString.CopyFrom(Array.zeroCreate 16))

            described.FormatVersion <- Regatta.Core.StorageVersion.Current
            described.IsChecked <- true

            for content in contents do
                described.Files.Add(TableFile(Name = "file", Bytes = 4UL, Hash = ByteString.CopyFrom(XxHash128.Hash content)))

            Task.FromResult<IBackupSnapshot | null>(
                { new IBackupSnapshot with
                    member _.Files = described
                    member _.ReadAsync(part, _) = Task.FromResult(ReadOnlyMemory<byte> contents[int part.File])
                    member _.DisposeAsync() = ValueTask.CompletedTask }
            )

/// Backups that were made, and are still there, have all their files.
let private checkBackups (storage: FakeStorage) (backups: BackupRepository) (createdBackups: HashSet<string>) (scheduler: StepScheduler) =
    let listing = backups.ListAsync(CancellationToken.None)

    while scheduler.HasWaiting do
        scheduler.RunNext()

    for backup in listing.Result.Readable |> Seq.filter (fun backup -> createdBackups.Contains backup.Id) do
        for table in backup.Manifest.Tables do
            for file in table.Files do
                let content =
                    match storage.Files.TryGetValue $"files/{file.Stored}" with
                    | true, (content, _) -> Convert.ToHexStringLower(XxHash128.Hash content)
                    | _ -> "nothing"

                Expect.equal content file.Hash $"backup {backup.Id} needs {file.Stored}"

let private runScenario seed =
    let random = Random seed
    let scheduler = StepScheduler random
    let time = FakeTimeProvider(DateTimeOffset(2026, 1, 1, 0, 0, 0, TimeSpan.Zero))
    use storage = new FakeStorage(scheduler, time)
    let backups = BackupRepository(storage, time)
    let source = FakeSource random
    let running = List<Task>()
    let createdBackups = HashSet()

    let create () =
        // No two backups begin in the same millisecond.
        time.Advance(TimeSpan.FromMilliseconds 1.0)

        task {
            let! created = backups.CreateAsync(source, [||], Progress<BackupProgress>(), CancellationToken.None)
            Expect.isNull created.Loss "pruning is no loss"
            createdBackups.Add created.Backup.Id |> ignore
        }

    for _ in 1..60 do
        match random.Next 10 with
        | 0
        | 1 -> running.Add(create ())
        | 2 -> running.Add(backups.PruneAsync(1 + random.Next 2, false, CancellationToken.None))
        | 3 -> source.Change()
        | 4 when scheduler.HasWaiting && random.Next 3 = 0 -> scheduler.Kill()
        // Backups that take longer than they may are refused.
        | 5 -> time.Advance(TimeSpan.FromHours(float (random.Next 8)))
        | _ ->
            for _ in 1 .. random.Next 12 do
                if scheduler.HasWaiting then scheduler.RunNext()

    while scheduler.HasWaiting do
        scheduler.RunNext()

    for ended in running do
        match ended.Exception with
        | null -> ()
        | failure ->
            match failure.InnerException with
            | :? BackupException as e when e.Message.Contains "hours" -> ()
            | other -> failtest $"seed {seed}: {other}"

    try
        checkBackups storage backups createdBackups scheduler
    with error ->
        failtest $"seed {seed}: {error.Message}"

    createdBackups.Count

let private together =
    testCase "backups that are made and deleted at the same time have all their files" (fun () ->
        let runs = Scale.pick 1_000 100_000
        let backupCounts = [ for run in 1..runs -> runScenario (Seed.current + run) ] |> List.sum
        Expect.isGreaterThan backupCounts runs "backups that were made")

let private lifecycle =
    testCase "a backup reports shared files that the storage will soon delete, or has deleted" (fun () ->
        let scheduler = StepScheduler(Random 1)
        let time = FakeTimeProvider()
        use storage = new FakeStorage(scheduler, time, Lifetime = Some(TimeSpan.FromDays 40.))
        let backups = BackupRepository(storage, time)

        let lossAfter (days: float) =
            time.Advance(TimeSpan.FromDays days)
            let creating = backups.CreateAsync(FakeSource(Random 1), [||], Progress<BackupProgress>(), CancellationToken.None)

            while scheduler.HasWaiting do
                scheduler.RunNext()

            string creating.Result.Loss

        Expect.equal [ lossAfter 0.; lossAfter 9. ] [ ""; "" ] "more than 30 days before the deletion"
        Expect.stringContains (lossAfter 2.) "will delete files that it shares with earlier backups on 2000-02-10" "29 days before it"
        storage.Lifetime <- None
        storage.Files.Remove(storage.Files.Keys |> Seq.find _.StartsWith("files/")) |> ignore
        Expect.stringContains (lossAfter 1.) "has lost files of earlier backups" "after a deletion"
        Expect.equal (lossAfter 1.) "" "once the file is uploaded again")

let all = testList "places of backups" [ together; lifecycle ]
