module Regatta.EndToEnd.Tests.CorruptionTests

open System
open System.Collections.Generic
open System.IO
open System.Text
open Expecto
open Grpc.Core
open Regatta.Testing
open Regatta.Testing.Nodes

let private size = { Workers = 16; KeysPerWorker = 8; MaxValueBytes = 20_000 }
let private timeout = TimeSpan.FromSeconds 120.0

/// The files of a stopped node that hold what clients wrote.
type private FileKind =
    /// The write-ahead log of the Raft log: read whole at every open.
    | LogTail
    /// The table files of the Raft log. They may still have compacted entries, which are not read again.
    | LogTable
    /// A table's keys and values: read whole by a dump.
    | DataTable
    /// A table's changelog and its applied state: no call reads all of the former, and of the latter only what is newest.
    | OtherTable
    /// Large values. A dump reads those that were not replaced.
    | Blob

/// Where a text begins in a file; -1 if it does not occur.
let private find (path: string) (text: string) = File.ReadAllBytes(path).AsSpan().IndexOf(ReadOnlySpan(Encoding.ASCII.GetBytes text))

/// A RocksDB table file has its column family in its properties (keys and values are in the default one). Property names omit the prefix
/// that they share with the previous one.
let private kind data (path: string) =
    let inLog = Path.GetRelativePath(data, path).StartsWith("log/", StringComparison.Ordinal)

    match Path.GetExtension path with
    | ".log" when inLog -> Some LogTail
    | ".sst" when inLog -> Some LogTable
    | ".sst" when find path "namedefault" >= 0 -> Some DataTable
    | ".sst" -> Some OtherTable
    | ".blob" -> Some Blob
    | _ -> None

let private files data =
    Directory.EnumerateFiles(data, "*", SearchOption.AllDirectories)
    |> Seq.filter (fun path -> FileInfo(path).Length > 0L)
    |> Seq.sort
    |> Seq.choose (fun path -> kind data path |> Option.map (fun kind -> kind, path))
    |> List.ofSeq

let private flip (path: string) offset =
    use file = new FileStream(path, FileMode.Open, FileAccess.ReadWrite)
    file.Seek(offset, SeekOrigin.Begin) |> ignore
    let old = file.ReadByte()
    file.Seek(offset, SeekOrigin.Begin) |> ignore
    file.WriteByte(byte old ^^^ 0xFFuy)

/// Bytes of the blocks that hold a RocksDB table's entries, from its properties: they are at the file's beginning.
let private entryBytes (path: string) =
    let property = "data.size"
    let bytes = File.ReadAllBytes path
    let mutable at = find path property + property.Length
    let mutable size, shift = 0L, 0

    while bytes[at] >= 0x80uy do
        size <- size ||| (int64 (bytes[at] &&& 0x7Fuy) <<< shift)
        shift <- shift + 7
        at <- at + 1

    size ||| (int64 bytes[at] <<< shift)

/// Where to flip a byte: anywhere in a log; in a table file only in its entries, not in filters, indexes and properties.
let private pickOffset (random: Random) kind (path: string) =
    match kind with
    | LogTail
    | Blob -> random.NextInt64(FileInfo(path).Length)
    | LogTable
    | DataTable
    | OtherTable -> random.NextInt64(entryBytes path)

type private Finding =
    | RefusedToStart of message: string
    | ReadFailed of message: string
    | ReadAll of TableState

/// A node with a damaged table serves the others, and reports the damage.
let private hasUnopenableTable (readiness: string) = readiness.Contains("cannot be opened", StringComparison.Ordinal)

let private startAndRead start (client: Client) =
    task {
        use node = NodeProcess.Start start
        let! settled = node.WaitForStartup hasUnopenableTable

        if settled = Ended then
            return RefusedToStart node.Output
        else
            try
                let! state = client.Dump()
                return ReadAll state
            with :? RpcException as error ->
                return ReadFailed error.Status.Detail
    }

/// Three sessions of writing, so that there are log tables, table files and, from the last session, a log tail; returns the state that was
/// acknowledged.
let private prepare data ports =
    task {
        let workload = Workload(Seed.current, size)
        let start = Launch.leader data ports []
        let mutable state = TableState.empty

        for session in 1..3 do
            use! node = Rounds.startReady start
            use client = Rounds.client ports
            let! before = Rounds.verify $"session {session}" node client workload state []
            let running = workload.Start(client, before.State, 2000)
            do! running.Loaded
            running.Stop()
            let! calls = running.Finished
            let! round = Rounds.verify $"the end of session {session}" node client workload before.State calls
            state <- round.State
            let! code = node.Terminate(TimeSpan.FromSeconds 120.0)
            Expect.equal code 0 "the exit code of a clean stop"

        return state
    }

type private Verdict =
    | NoticedAtOpen
    | NoticedByRead
    /// All data is right, and what was damaged is not needed for it.
    | Unread

let private verdictOf kind (victim: string) expected finding =
    let requireFileName (message: string) verdict =
        if message.Contains(Path.GetFileName victim, StringComparison.Ordinal) then
            Ok verdict
        else
            Error $"the file is not named: {message}"

    match finding with
    | RefusedToStart message -> requireFileName message NoticedAtOpen
    // RocksDB does not name the blob file of a value with a wrong checksum.
    | ReadFailed message when kind = Blob && message.Contains "damaged" -> Ok NoticedByRead
    | ReadFailed message -> requireFileName message NoticedByRead
    | ReadAll state when state <> expected -> Error "wrong data was served"
    | ReadAll _ when kind = OtherTable || kind = LogTable || kind = Blob -> Ok Unread
    | ReadAll _ -> Error "nobody noticed"

/// One flipped byte in a copy of a stopped node's directory, and what the node makes of it.
let private flipOne (scratch: TempDirectory) (ports: Ports) expected pristine kind (victim: string) offset =
    task {
        let copy = scratch.PathOf "copy"
        Machine.runOrFail "cp" [ "-a"; pristine; copy ] |> ignore
        // Or the node would notice the copy, and make a history break.
        File.Delete(Path.Combine(copy, "place"))
        let name = Path.GetRelativePath(pristine, victim)
        flip (Path.Combine(copy, name)) offset
        use client = Rounds.client ports
        let! finding = startAndRead (Launch.leader copy ports []) client
        Directory.Delete(copy, true)

        return
            verdictOf kind victim expected finding
            |> Result.mapError (fun error -> $"{name}, byte {offset} of the %A{kind}: {error}")
    }

let private neverServed =
    taskCase
        "a flipped byte in a log or table file is refused at open or at the first read, with the file's name; wrong data is never served"
        (fun () ->
            task {
                use scratch = new TempDirectory()
                use ports = Ports.Take()
                let random = Random Seed.current
                let pristine = scratch.PathOf "pristine"
                let! expected = prepare pristine ports
                let victims = files pristine
                let verdicts = List<Result<Verdict, string>>()

                for kind in [ LogTail; LogTable; DataTable; OtherTable; Blob ] do
                    let candidates = victims |> List.filter (fun (other, _) -> other = kind) |> List.map snd
                    Expect.isNonEmpty candidates $"files of the kind %A{kind} among %A{victims}"

                    for _ in 1 .. Scale.pick 1 25 do
                        let victim = candidates[random.Next candidates.Length]
                        let! verdict = flipOne scratch ports expected pristine kind victim (pickOffset random kind victim)
                        verdicts.Add verdict

                let errors =
                    verdicts
                    |> Seq.choose (fun verdict ->
                        match verdict with
                        | Error error -> Some error
                        | Ok _ -> None)

                if not (Seq.isEmpty errors) then
                    failtest (String.Join(Environment.NewLine, Seq.append [ $"seed {Seed.current}" ] errors))

                let count verdict = verdicts |> Seq.filter ((=) (Ok verdict)) |> Seq.length

                Report.record
                    $"flipped bytes: {verdicts.Count}, of which {count NoticedAtOpen} refused at open and {count NoticedByRead} at the first read, by the file's name; {count Unread} in cut log entries, changelogs and replaced values, with all data right; wrong data 0 times"
            })

let tests = testList "damaged files" [ neverServed ]
