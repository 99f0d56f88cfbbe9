/// The clients of the tables that last for a whole soak. What leaks with one of the other tables might be freed when that is deleted.
module Regatta.Chaos.SoakClients

open System
open System.Threading
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Chaos.Releases
open Regatta.Protocol

let private lastingTable = "lasting"
let private keyCount = 200

let private completedRelease, watchedWrite = "completed release", "second with a watched write"

/// The kinds of work that show that these clients get through.
let kindsOfWork = [ completedRelease; watchedWrite ]

let private plan () =
    // Faults disconnect the readers all the time, which must neither abort nor hold a release.
    let thresholds = V1Ext.ReleaseThresholds(MaxLostWatchersPercent = 100u, MinReaders = 0u)
    let plan = V1Ext.ReleasePlan(Thresholds = thresholds, Guards = V1Ext.ReleaseGuards())
    // A node starts a child process to check a schema.
    plan.Guards.Schemas.Add(V1Ext.ValueSchema(Prefix = Calls.bytes Flags.versionKey, Schema = """{ "type": "integer" }"""))
    plan.Rings.Add(V1Ext.RingPlan(Name = "canary", BakeMs = 1000UL))
    plan.Rings[0].Sites.Add(NodeId.siteName 1)
    plan.Rings.Add(V1Ext.RingPlan(Name = "world"))
    plan

/// Creates both tables, and stages one.
let prepare (run: RunContext) =
    task {
        for table in [ lastingTable; Flags.table ] do
            use direct = new Agreement.DirectClients(run.Fleet, table)
            do! TableRun.create run.Fleet direct table

        let releases = V1Ext.Releases.ReleasesClient(run.NodeConnections.Invoker run.Fleet.Hosts.Head.NodeId)
        let request = V1Ext.InitReleasesRequest(Table = Flags.table, Plan = plan ())

        let! _ =
            Wait.untilAnswered run.Journal "a staged table" (fun () -> releases.InitAsync(request, Calls.withTimeout 30.0 "").ResponseAsync)

        ()
    }

let private atAnyNode (run: RunContext) (rng: Random) (table: string) : ITableClient =
    let node = Nemesis.pick rng run.Fleet.Topology.AllNodes

    let endpoint: Endpoint =
        { Site = node.Site
          Name = NodeId.name node
          Port = run.Fleet.Ports(node).Clients
          V1 = run.NodeConnections.Invoker node
          Etcd = Map.empty
          Clock = TimeProvider.System }

    V1Table(endpoint, table, "")

let private write (run: RunContext) (rng: Random) =
    task {
        let table = atAnyNode run rng lastingTable
        let! _ = table.Put($"{Layout.prefix}{rng.Next keyCount}", rng.GetHexString 1000)

        if rng.Next 10 = 0 then
            let! _ = table.Lock $"lock-{rng.Next()}"
            ()
    }

let private listAndWatch (run: RunContext) (sampler: SoakSampler) (rng: Random) =
    task {
        let name = Nemesis.pick rng [ lastingTable; Flags.table ]
        let table = atAnyNode run rng name

        let note (changes: Change list) =
            if name = lastingTable && not changes.IsEmpty then sampler.Note(watchedWrite, string (int sampler.Seconds))

        let! listing = table.List()
        use stop = new CancellationTokenSource(TimeSpan.FromSeconds 3.0)
        let! _ = table.Watch(listing.Revision, note, stop.Token)
        ()
    }

/// Starts one release after the other, and aborts some.
let private release (run: RunContext) (sampler: SoakSampler) (rng: Random) =
    task {
        let node = run.NodeConnections.Invoker(Nemesis.pick rng (run.Fleet.Topology.NodesOf 0))
        let releases, options = V1Ext.Releases.ReleasesClient node, Calls.withTimeout 10.0 ""
        let! status = releases.StatusAsync(V1Ext.ReleaseStatusRequest(Table = Flags.table), options).ResponseAsync
        let current = V1Ext.ReleaseStepRequest(Table = Flags.table, Release = status.Release, Ring = status.Ring)

        for release in status.Releases do
            if release.State = V1Ext.Release.Types.State.Completed then sampler.Note(completedRelease, string release.Id)

        if status.Phase = V1Ext.ReleasePhase.Idle then
            let! draft = V1.KV.KVClient(node).TxnAsync(StagedTable.transaction Flags.draft (rng.Next()), options).ResponseAsync
            // The draft still has some values of an aborted release.
            let start = V1Ext.StartReleaseRequest(Table = Flags.table, DraftRevision = int64 draft.Header.Revision, Insist = true)
            do! releases.StartAsync(start, options).ResponseAsync :> Task
        elif status.Phase <> V1Ext.ReleasePhase.Baking then
            do! releases.ResumeAsync(current, options).ResponseAsync :> Task
        elif rng.Next 40 = 0 then
            do! releases.AbortAsync(current, options).ResponseAsync :> Task
    }

let private workload (name: string) (description: string) (clients: int) (pauseMs: float) (step: Random -> Task<unit>) : Workload =
    let attempt (rng: Random) () : Task =
        task {
            let! _ = Calls.tryCall (fun () -> step rng)
            do! Task.Delay(TimeSpan.FromMilliseconds pauseMs, TimeProvider.System)
        }

    { Name = name
      Description = description
      Clients = clients
      Run = fun _ client -> Client.repeat client (attempt client.Rng) }

let workloads (run: RunContext) (sampler: SoakSampler) =
    [ workload "lasting-writes" "puts of a fixed set of keys, and locks, at any node" 4 100.0 (write run)
      workload "lasting-watches" "lists and short watches, at any node" 4 100.0 (listAndWatch run sampler)
      workload "releases" "staged releases through two rings" 1 1000.0 (release run sampler) ]
