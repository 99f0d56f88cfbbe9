/// Silent damage to the files of tables.
module Regatta.Chaos.BitRot

open System
open System.IO

let private largestTableFile (host: Host) =
    DirectoryInfo(Path.Combine(host.DataDirectory, "tables")).EnumerateFiles("*", SearchOption.AllDirectories)
    |> Seq.filter (fun file -> (file.Extension = ".sst" || file.Extension = ".blob") && file.Length > 10_000L)
    |> Seq.sortByDescending _.Length
    |> Seq.tryHead

/// A scrub pauses 19 times as long as it has worked. On a busy machine it would need minutes for the files before this one.
let private resumeScrubAt (host: Host) (file: FileInfo) =
    let group = Path.GetRelativePath(Path.Combine(host.DataDirectory, "tables"), file.FullName).Split('/')[0]
    let number = int64 (Path.GetFileNameWithoutExtension file.Name)
    File.WriteAllText(Path.Combine(host.DataDirectory, "scrub.json"), $"""{{"group":{group},"file":{number - 1L}}}""")

/// Starts the node as a supervisor would, until it has got rid of the file.
let private repair (context: FaultContext) (host: Host) (file: FileInfo) =
    task {
        let deadline = context.Journal.Clock.Seconds + 120.0

        while File.Exists file.FullName && context.Journal.Clock.Seconds < deadline do
            host.Start()
            host.AllowExit "The files of this table are damaged"
            let! _ = host.WaitForExit(TimeSpan.FromMilliseconds 200.0)
            ()

        if File.Exists file.FullName then
            context.Journal.AddFinding $"{host.Name} has kept the damaged {file.FullName} for two minutes"

        let! _ = host.WaitForReady()
        // A node that was far behind replaces the table anyway.
        return if Disks.repairRecords host |> Array.isEmpty then NotInjected "the file was not needed" else Injected "it was repaired"
    }

let private corrupt (context: FaultContext) =
    task {
        let! host = Nemesis.pickReadyHost context
        // A clean stop flushes the tables.
        do! host.Terminate()

        match largestTableFile host with
        | None ->
            host.Start()
            return Disks.notInjected host "its tables were too small"
        | Some file ->
            Disks.flipBit context.Rng file file.Length
            Disks.repairRecords host |> Array.iter File.Delete
            resumeScrubAt host file

            return
                { Target = $"{Path.GetRelativePath(host.DataDirectory, file.FullName)} of {host.Name}"
                  HoldTime = TimeSpan.Zero
                  Heal = fun () -> repair context host file }
    }

let all =
    [ { Name = "bit-rot"
        Description = "a bit of a table's file is flipped while its node is down; the node must replace the table"
        Lane = Nodes
        SkipReason = Nemesis.needsThreeNodes
        Inject = corrupt } ]
