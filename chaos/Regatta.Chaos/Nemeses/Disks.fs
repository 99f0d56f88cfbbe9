/// Faults of disks: errors, delays, full disks and damaged files.
module Regatta.Chaos.Disks

open System
open System.IO
open System.Threading.Tasks
open Regatta.Testing.Nodes

let private megabyte = 1024L * 1024L

let private fault name description skipReason inject =
    { Name = name
      Description = description
      Lane = Nodes
      SkipReason = skipReason
      Inject = inject }

let notInjected (host: Host) reason = Nemesis.finished host.Name (NotInjected reason)

let private withSyncs (fault: SyncFault) (context: FaultContext) (toFault: Host -> FaultySyncs -> ActiveFault) =
    task {
        let host = Nemesis.anyHost context
        host.Start()

        match host.Process with
        | None -> return notInjected host "it did not run"
        | Some node ->
            let log = context.Fleet.TempPath $"strace-{context.Journal.Clock.Now}"

            try
                let syncs = FaultySyncs.Attach(fault, node.Id, log)
                do! syncs.Attached
                return toFault host syncs
            with _ when node.HasExited ->
                return notInjected host "it did not run"
    }

/// Drop the kernel's dirty pages after a failed sync, so that they are not written later.
let private dropDirtyPages (host: Host) =
    match host.Storage with
    | Dedicated disk ->
        disk.CutPower()
        disk.Restore()
    | Shared _ -> ()

let private failSyncs (context: FaultContext) =
    withSyncs FailsWithEio context (fun host syncs ->
        host.AllowExit "Input/output error"

        { Target = host.Name
          HoldTime = Nemesis.randomDuration context.Rng 1.0 3.0
          Heal =
            fun () ->
                task {
                    // A disconnected node has nothing to sync, and a failed sync of a snapshot is only retried. The log's syncs are
                    // decisive.
                    let! endedSoon = host.WaitForExit(TimeSpan.FromSeconds 5.0)
                    let faults = syncs.FaultsOf($"{host.DataDirectory}/log/").Length
                    let! ended = if endedSoon || faults = 0 then Task.FromResult endedSoon else host.WaitForExit(TimeSpan.FromSeconds 10.0)
                    do! host.Kill()
                    do! syncs.Ended
                    (syncs :> IDisposable).Dispose()
                    dropDirtyPages host
                    host.Start()

                    if not ended && faults > 0 then
                        context.Journal.AddFinding $"{host.Name} went on after {faults} syncs of its log had failed"

                    return if ended then Injected "it ended by itself, as it must" else NotInjected "its log had nothing to sync"
                } })

let private slowSyncs (context: FaultContext) =
    withSyncs (DelayedBy(20 + context.Rng.Next 300)) context (fun host syncs ->
        { Target = host.Name
          HoldTime = Nemesis.randomDuration context.Rng 2.0 6.0
          Heal =
            fun () ->
                task {
                    do! syncs.Detach()
                    (syncs :> IDisposable).Dispose()
                    return Injected ""
                } })

/// Syncs wait until strace detaches. A node reports a stalled disk after five seconds, and needs two more to yield to its peers.
let private hangSyncs (context: FaultContext) =
    withSyncs Hangs context (fun host syncs ->
        { Target = host.Name
          HoldTime = Nemesis.randomDuration context.Rng 9.0 14.0
          Heal =
            fun () ->
                task {
                    use syncs = syncs
                    do! syncs.Detach()
                    return if syncs.HasSeen $"{host.DataDirectory}/log" then Injected "" else NotInjected "its log had nothing to sync"
                } })

let private fill (freeBytes: int64) (context: FaultContext) =
    task {
        let host = Nemesis.anyHost context
        // The system's error message, or ours if RocksDB does not report it.
        host.AllowExit "no space left"
        host.Ballast.FillLeaving freeBytes

        return
            { Target = host.Name
              HoldTime = Nemesis.randomDuration context.Rng 2.0 5.0
              Heal =
                fun () ->
                    task {
                        host.Ballast.Release()
                        let ended = not host.IsRunning
                        host.Start()
                        return Injected(if ended then "it ended by itself, and has room again" else "it has room again")
                    } }
    }

/// Leaves less than a quarter of the low-water mark. Unlike `fill`, this is no excuse for a node to end.
let private fillFollowerSite (context: FaultContext) =
    task {
        let hosts = Nemesis.candidatesAt context (context.Rng.Next(1, context.Fleet.Topology.Sites))
        let filled = Nemesis.sample context.Rng (Nemesis.pick context.Rng [ 1; hosts.Length ]) hosts
        filled |> List.iter _.Ballast.FillLeaving(15L * megabyte)

        return
            if filled.IsEmpty then
                Nemesis.noCandidate
            else
                { Target = Nemesis.names filled
                  HoldTime = Nemesis.randomDuration context.Rng 3.0 8.0
                  Heal = Nemesis.healWith (fun () -> Task.FromResult(filled |> List.iter _.Ballast.Release())) }
    }

/// The write-ahead log of the node's Raft log, which is read completely at every start.
let private newestLog (host: Host) =
    let directory = Path.Combine(host.DataDirectory, "log")

    if Directory.Exists directory then
        Directory.EnumerateFiles(directory, "*.log", SearchOption.AllDirectories)
        |> Seq.map FileInfo
        |> Seq.filter (fun file -> file.Length > 20_000L)
        |> Seq.sortByDescending _.Length
        |> Seq.tryHead
    else
        None

/// The log of a running node, and a length up to which it is synced. A node that catches up can have most of the file in one unsynced
/// batch, and may start without that. None if the log is short, or no sync ends within two seconds.
let private syncedLog (host: Host) =
    task {
        match newestLog host with
        | None -> return None
        | Some file ->
            let length, counter = file.Length, Path.Combine(host.DataDirectory, "log", "SYNCED")
            let before = File.ReadAllBytes counter
            let! hasSynced = Task.Run(fun () -> Threading.SpinWait.SpinUntil((fun () -> File.ReadAllBytes counter <> before), 2000))
            return if hasSynced then Some(file, length) else None
    }

/// Flips a bit in the first half of the synced bytes.
let flipBit (rng: Random) (file: FileInfo) (synced: int64) =
    use stream = file.Open(FileMode.Open, FileAccess.ReadWrite)
    let offset = rng.NextInt64(synced / 2L)
    stream.Position <- offset
    let old = stream.ReadByte()
    stream.Position <- offset
    stream.WriteByte(byte old ^^^ byte (1 <<< rng.Next 8))

let private truncateFile (rng: Random) (file: FileInfo) (synced: int64) =
    use stream = file.Open(FileMode.Open, FileAccess.ReadWrite)
    stream.SetLength(rng.NextInt64(synced / 2L))

/// The files that list a node's repairs. A fault deletes them, because earlier repairs would delay the next one.
let repairRecords (host: Host) = Directory.GetFiles(host.DataDirectory, "repairs*")

let private damage (change: Random -> FileInfo -> int64 -> unit) (context: FaultContext) =
    task {
        let! host = Nemesis.pickReadyHost context
        let! log = syncedLog host
        do! host.Kill()

        match log |> Option.filter (fun (file, _) -> File.Exists file.FullName) with
        | None ->
            host.Start()
            return notInjected host "too little of its log was synced to be damaged"
        | Some(file, synced) ->
            change context.Rng file synced
            let name = Path.GetRelativePath(host.DataDirectory, file.FullName)
            repairRecords host |> Array.iter File.Delete

            return
                { Target = $"{name} of {host.Name}"
                  HoldTime = TimeSpan.Zero
                  Heal =
                    fun () ->
                        task {
                            let! isReady = host.WaitForReady()

                            let isRepaired =
                                repairRecords host |> Array.exists (fun record -> File.ReadAllText(record).Contains "the Raft log")

                            if isReady && not isRepaired then context.Journal.AddFinding $"{host.Name} started with a damaged {name}"
                            return Injected(if isRepaired then "it was repaired" else "it was not repaired")
                        } }
    }

let all =
    [ fault "sync-error" "every sync of a node fails with EIO; it must stop, and acknowledge nothing more" Nemesis.needsStrace failSyncs
      fault "sync-slow" "every sync of a node takes up to a third of a second longer" Nemesis.needsStrace slowSyncs
      fault "disk-nearly-full" "a node has less disk space than its low-water mark" Nemesis.needsDedicatedDisks (fill (32L * megabyte))
      fault "disk-full" "a node has no disk space: it refuses writes, or stops with the reason" Nemesis.needsDedicatedDisks (fill 0L)
      fault
          "follower-disks-full"
          "one or all disks of a follower site count as full; no node may stop"
          (fun fleet -> Nemesis.needsFollowers fleet |> Option.orElse (Nemesis.needsDedicatedDisks fleet))
          fillFollowerSite
      fault
          "damaged-log"
          "a bit of a node's log is flipped while it is down; it must notice that and repair itself"
          Nemesis.needsThreeNodes
          (damage flipBit)
      fault "truncated-log" "a node's log is truncated; it must notice that and repair itself" Nemesis.needsThreeNodes (damage truncateFile)
      fault "sync-hang" "no sync of a node returns until the fault ends" Nemesis.needsStrace hangSyncs ]
