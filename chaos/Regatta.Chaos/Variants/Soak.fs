/// A long run with TLS, staged releases and scheduled backups, which fails if the resources of its nodes grow.
module Regatta.Chaos.Soak

open System
open System.IO
open System.Threading
open Regatta.Chaos.Report
open Regatta.Testing.Nodes

/// Faults that may end the process of one random node.
let faultsForUnmeasuredNodes =
    [ "kill-node"
      "kill-in-the-start"
      "terminate-node"
      "power-loss-node"
      "wiped-disk"
      "restored-disk"
      "sync-error"
      "disk-full"
      "damaged-log"
      "truncated-log"
      "bit-rot" ]

/// Besides the faults of the network.
let faultsForAllNodes =
    [ "pause-leader"
      "pause-puller"
      "pause-node"
      "pause-majority"
      "pause-site"
      "sync-slow"
      "sync-hang"
      "disk-nearly-full"
      "follower-disks-full"
      "clock-flicker"
      "move-leader"
      LeaderSites.name ]

/// A restart would hide a leak, so only the other nodes of a site ever end.
let private isMeasured (host: Host) = host.NodeId.Node < 2

let private adapt (nemesis: Nemesis) =
    if nemesis.Lane = Network || List.contains nemesis.Name faultsForAllNodes then
        nemesis
    elif List.contains nemesis.Name faultsForUnmeasuredNodes then
        Nemesis.onlyAt (isMeasured >> not) nemesis
    else
        { nemesis with
            SkipReason = fun _ -> Some "a soak needs lasting processes, a fixed number of tables, and steady clocks" }

let private backupFolder = "backups"

let private nodeArguments (shared: string) (node: NodeId) =
    // With the default limits, logs and caches would still be filling at the end.
    [ "--changelog.max-age=15m"
      "--raft.flush-bytes=1MiB"
      "--raft.flush-interval=30s"
      "--raft.retained-log-bytes=256KiB"
      "--log.write-buffer-bytes=1MiB"
      "--log.block-cache-bytes=1MiB"
      "--log.tail-cache-bytes=256KiB"
      "--storage.block-cache-size=2MiB"
      "--storage.table-write-buffer-bytes=1MiB"
      if node.Site = 0 then
          $"--backup.storage={Path.Combine(shared, backupFolder)}"
          "--backup.interval=30s"
          "--backup.keep=3" ]

/// Judges each series of samples. Each kind of work must have been done in each quarter that counts: an idle node leaks nothing.
let judge
    (seconds: float)
    (series: (string * Growth.Resource * (float * float) list) list)
    (kinds: string list)
    (work: (float * string) list)
    =
    let trends =
        [ for subject, resource, samples in series -> $"{resource.Label} of {subject}", Growth.judge resource seconds samples ]

    let counts (kind: string) = Growth.quarters seconds work |> List.map (List.filter ((=) kind) >> List.length)
    let row (name: string) (values: float list) = $"{name}: " + String.concat ", " [ for value in values -> value.ToString "0.#" ]

    let figures =
        [ for name, trend in trends do
              match trend with
              | Growth.Level levels
              | Growth.Grows levels -> trend.IsGrows, row name levels
              | Growth.TooFewSamples -> ()
          for kind in kinds do
              false, row kind (List.map float (counts kind)) ]

    {| Figures = List.map snd figures
       Grown = figures |> List.filter fst |> List.map snd
       Lacks =
        [ for name, trend in trends do
              if trend.IsTooFewSamples then $"too few samples of the {name}"
          for kind in kinds do
              if List.contains 0 (counts kind) then $"a quarter without a {kind}" ] |}

let private check (name: string) (coverage: string) (found: string list) : Check =
    { Name = name
      Verdict = (if found.IsEmpty then Passed else Failed)
      Looked = coverage
      Found = found }

let private verifyBackup (regatta: string) (storage: string) =
    let result = Machine.run (TimeSpan.FromMinutes 5.0) regatta [ "backup"; "verify"; storage ]
    check "backups" "the newest scheduled backup" [ if result.ExitCode <> 0 then result.Out + result.Error ]

let private fault = "fault"

let private conclude (run: RunContext) (sampler: SoakSampler) (regatta: string) (length: TimeSpan) =
    let hosts = List.filter isMeasured run.Fleet.Hosts
    let seconds = sampler.Seconds
    let startedAt = run.Journal.Clock.Seconds - seconds
    let seriesOf subject resource = subject, resource, sampler.Series(subject, resource)

    let series =
        [ for resource in [ Growth.memory; Growth.heap; Growth.descriptors; Growth.threads; Growth.files; Growth.diskSpace ] do
              for host in hosts do
                  seriesOf host.Name resource
          seriesOf (NodeId.siteName 0) Growth.backups ]

    let roles = List.allPairs hosts [ true; false ] |> List.map SoakSampler.Role
    let work = sampler.Work @ [ for at in run.Journal.InjectedAt -> at - startedAt, fault ]
    let verdict = judge seconds series (SoakClients.kindsOfWork @ [ SoakSampler.Backup; fault ] @ roles) work
    List.iter run.Journal.Log ("in the second, third and last quarter of the run:" :: verdict.Figures)
    let isComplete = seconds >= length.TotalSeconds

    { ExtraChecks =
        [ if isComplete then check "growth" $"{series.Length} series of %.0f{seconds} seconds" verdict.Grown
          if work |> List.exists (snd >> (=) SoakSampler.Backup) then verifyBackup regatta (run.Fleet.TempPath backupFolder) ]
      Lacks =
        [ if not isComplete then $"only %.0f{seconds} of its {length.TotalSeconds} seconds"
          for host in sampler.Restarted do
              $"a restart of {host.Name}, which it measures"
          yield! verdict.Lacks ] }

/// Writes samples.csv and the names of each node's files to the directory `output`.
let variant (regatta: string) (length: TimeSpan) (output: string) =
    let start (run: RunContext) =
        task {
            do! SoakClients.prepare run
            let hosts = List.filter isMeasured run.Fleet.Hosts
            let sampler = SoakSampler(run.Fleet, hosts, run.Fleet.TempPath backupFolder, output)
            let stop = new CancellationTokenSource()
            let sampling = sampler.Run stop.Token

            let finish () =
                task {
                    use stop = stop
                    do! stop.CancelAsync()
                    do! sampling
                    return conclude run sampler regatta length
                }

            let workloads = SoakClients.workloads run sampler
            return { Variant.idle with ExtraWorkloads = workloads; Finish = finish }
        }

    // Traces grow without limit, and checking those of hours would take long.
    { Configure = fun options -> { options with Tls = true; WritesTraces = false; NodeArguments = nodeArguments }
      Adapt = adapt
      IsLengthTotal = true
      Start = start }
