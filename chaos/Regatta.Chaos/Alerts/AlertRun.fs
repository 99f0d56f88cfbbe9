namespace Regatta.Chaos

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Testing.Nodes
open Regatta.Toxiproxy

[<NoComparison; NoEquality>]
type AlertRunOptions =
    {
        Nemeses: Nemesis list
        NodesPerSite: int
        /// See FleetOptions.
        Namespaces: bool
        /// The rules' durations are divided by this.
        Speedup: float
        Seed: int
        /// The path of the program that all nodes run.
        Regatta: string
        Log: string -> unit
        /// Ends the run after the present fault.
        Stop: CancellationToken
    }

/// Injects one kind of fault after the other, and compares the alerts of a real Prometheus with `ExpectedAlerts`.
module AlertRun =
    let private table = "alerts"

    /// For scrapes, averages and thresholds to show a fault, besides the rule's `for:`.
    let private detectionDelay = TimeSpan.FromSeconds 60.0

    /// How much longer than the rules wait a fault lasts that must not fire any.
    let private margin = TimeSpan.FromSeconds 10.0

    let private configuration (fleet: Fleet) (rules: string) =
        let targets site = String.concat ", " [ for node in fleet.Topology.NodesOf site -> $"\"127.0.0.1:{(fleet.Ports node).Rest}\"" ]

        String.concat
            "\n"
            [ "global: { scrape_interval: 2s, scrape_timeout: 2s, evaluation_interval: 1s }"
              $"rule_files: [ \"{rules}\" ]"
              "scrape_configs:"
              "  - job_name: regatta"
              for certificates in Option.toList fleet.Certificates do
                  "    scheme: https"
                  $"    tls_config: {{ ca_file: \"{certificates.AuthorityFile}\" }}"
              "    static_configs:"
              for site in 0 .. fleet.Topology.Sites - 1 do
                  $"      - {{ targets: [ {targets site} ], labels: {{ site: {NodeId.siteName site} }} }}" ]

    /// A client that writes a kilobyte every few milliseconds, so that there is something to lag by. It ignores errors.
    let private write (connections: NodeConnections) (seed: int) (stop: CancellationToken) : Task =
        task {
            let rng = Random seed
            let value = Array.zeroCreate<byte> 1024

            while not stop.IsCancellationRequested do
                rng.NextBytes value
                let kv = KV.KVClient(connections.Invoker(Nemesis.pick rng (connections.Topology.NodesOf 0)))

                let request =
                    PutRequest(
                        Table = ByteString.CopyFromUtf8 table,
                        Key = ByteString.CopyFromUtf8 $"{rng.Next 1000}",
                        Value = ByteString.CopyFrom value
                    )

                try
                    let! _ = kv.PutAsync(request, deadline = Nullable(DateTime.UtcNow.AddSeconds 2.0)).ResponseAsync
                    ()
                with :? RpcException ->
                    ()

                do! Task.Delay(TimeSpan.FromMilliseconds 20.0, TimeProvider.System)
        }

    let private awaitsMore expected (firing: string list) =
        match expected with
        | FiresAll alerts -> Set.isProperSubset (set firing) (set alerts)
        | _ -> firing.IsEmpty

    /// The alerts that fire as soon as there are enough to judge, or at the limit.
    let private waitForAlerts (prometheus: Prometheus) (clock: RunClock) expected (timeout: TimeSpan) =
        task {
            let deadline = clock.Seconds + timeout.TotalSeconds
            let! current = prometheus.Firing()
            let mutable firing = current

            while awaitsMore expected firing && clock.Seconds < deadline do
                do! Task.Delay(TimeSpan.FromMilliseconds 500.0, TimeProvider.System)
                let! current = prometheus.Firing()
                firing <- current

            return firing
        }

    let private checkAlerts expected (elapsed: float) (firing: string list) =
        let names = String.concat ", " firing

        match expected with
        | FiresAll alerts when set firing = set alerts -> Ok $"{names} after %.0f{elapsed} s"
        | FiresAll alerts -> Error $"""[{names}] fired in %.0f{elapsed} s, expected {String.concat " and " alerts}"""
        | Fires alerts
        | MayFire(alerts, _) when not firing.IsEmpty && firing |> List.forall (fun alert -> List.contains alert alerts) ->
            Ok $"{names} after %.0f{elapsed} s"
        | Fires alerts when firing.IsEmpty -> Error $"""no alert in %.0f{elapsed} s, expected {String.concat " or " alerts}"""
        | MayFire _
        | Silent _
        | Skipped _ when firing.IsEmpty -> Ok $"no alert in %.0f{elapsed} s"
        | Fires _
        | MayFire _
        | Silent _
        | Skipped _ -> Error $"{names} fired after %.0f{elapsed} s, which is not expected"

    /// Injects a fault until an alert fires. After the repair all alerts must end. If no alert is expected, none may fire until then.
    let private testFault (options: AlertRunOptions) (prometheus: Prometheus) (context: FaultContext) expected inject =
        task {
            let clock = context.Journal.Clock
            let maxPending = FasterRules.maxForDuration options.Speedup
            let startedAt = clock.Seconds
            let! (fault: ActiveFault) = inject context
            context.Journal.Log $"  {fault.Target}"

            let timeout =
                match expected with
                | Fires _
                | FiresAll _ -> maxPending + detectionDelay
                | MayFire _
                | Silent _
                | Skipped _ -> maxPending + margin

            let! firing = waitForAlerts prometheus clock expected timeout
            let elapsed = clock.Seconds - startedAt
            let! outcome = fault.Heal()
            context.Journal.RecordFault("  the fault", "", startedAt, fault.Target, outcome)
            let healedAt = clock.Seconds
            let! isReady = context.Fleet.WaitForReady()
            let! late = if firing.IsEmpty then prometheus.Fired(clock.Seconds - startedAt) else Task.FromResult []

            do!
                prometheus.WaitUntil(
                    "all alerts have ended, pending ones, too",
                    fun () -> task { let! active = prometheus.Query "ALERTS" in return active.IsEmpty }
                )

            let resolveTime = clock.Seconds - healedAt

            return
                match outcome, checkAlerts expected elapsed firing with
                | NotInjected reason, _ -> Error $"not inflicted: {reason}"
                | _ when not isReady -> Error "the nodes did not get ready after it"
                | Injected _, Ok _ when not late.IsEmpty -> Error $"""{String.concat ", " late} fired after the repair"""
                | Injected _, Ok what when firing.IsEmpty -> Ok what
                | Injected _, Ok what -> Ok $"{what}, until %.0f{resolveTime} s after the repair"
                | Injected _, Error reason -> Error reason
        }

    let private noFault (_: FaultContext) =
        Task.FromResult { Target = "no fault"; HoldTime = TimeSpan.Zero; Heal = Nemesis.noHeal (Injected "") }

    /// The names of the faults whose alerts were not as expected.
    let run (options: AlertRunOptions) : Task<string list> =
        task {
            let! server = ToxiproxyServer.StartAsync(Some options.Seed, CancellationToken.None)
            use _ = server
            let clock = RunClock()
            let journal = Journal(clock, fun what -> options.Log $"%7.1f{clock.Seconds} s  %s{what}")

            let topology = { Sites = 2; Relays = 0; NodesPerSite = options.NodesPerSite }
            let fleetOptions = FleetOptions.Create(topology, options.Regatta, "raft", options.Namespaces)
            use! fleet = Fleet.Open(fleetOptions, server.Url, journal)
            use connections = new NodeConnections(fleet)
            let! isReady = fleet.WaitForReady()
            if not isReady then failwith "the nodes did not get ready"
            use direct = new Agreement.DirectClients(fleet, table)
            do! TableRun.create fleet direct table
            let rules = fleet.TempPath "alerts.yaml"
            File.WriteAllText(rules, FasterRules.speedUp options.Speedup (File.ReadAllText FasterRules.path))
            let configFile = fleet.TempPath "prometheus.yaml"
            File.WriteAllText(configFile, configuration fleet rules)
            use! prometheus = Prometheus.Start(configFile, fleet.TempPath "prometheus")
            use stopWriters = new CancellationTokenSource()
            let writers = [ for number in 1..4 -> write connections (options.Seed + number) stopWriters.Token ]

            let context () =
                { Fleet = fleet
                  Journal = journal
                  NodeConnections = connections
                  TemporaryTables = TemporaryTables()
                  Rng = Random options.Seed
                  Table = table
                  Candidates = fleet.Hosts }

            let failed = ResizeArray<string>()

            let runCase name expected inject =
                task {
                    journal.Log name

                    let! result =
                        task {
                            try
                                return! testFault options prometheus (context ()) expected inject
                            with e ->
                                return Error $"{e.Message}"
                        }

                    match result with
                    | Ok what -> Console.WriteLine $"%-24s{name} %s{what}"
                    | Error reason ->
                        failed.Add name
                        Console.WriteLine $"%-24s{name} WRONG: %s{reason}"
                }

            /// Faults follow each other faster than in practice: a node that restarts once in each of them restarts too often.
            let waitForRestartsToExpire () =
                let query = FasterRules.speedUp options.Speedup "changes(process_start_time_seconds[15m]) > 1"

                prometheus.WaitUntil(
                    "no node has restarted twice lately",
                    (fun () -> task { let! series = prometheus.Query query in return series.IsEmpty }),
                    TimeSpan.FromMinutes 20.0 / options.Speedup
                )

            do! runCase "(no fault)" (Silent "") noFault

            for nemesis in options.Nemeses do
                if not options.Stop.IsCancellationRequested then
                    match nemesis.SkipReason fleet, ExpectedAlerts.find nemesis.Name with
                    | Some reason, _
                    | None, Skipped reason -> Console.WriteLine $"%-24s{nemesis.Name} left out: %s{reason}"
                    | None, expected ->
                        do! waitForRestartsToExpire ()
                        do! runCase nemesis.Name expected nemesis.Inject

            do! stopWriters.CancelAsync()
            do! Task.WhenAll writers

            for finding in journal.Findings do
                failed.Add "the nodes"
                Console.WriteLine $"FOUND: {finding}"

            return List.ofSeq failed
        }
