namespace Regatta.Releases.Tests.Simulation

open System
open System.Collections.Generic
open System.Threading
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Core
open Regatta.Replication.Pull
open Regatta.Replication.Tests

/// A site with the staged table and its rings. As a follower site, it runs a real puller for each of them.
[<Sealed>]
type internal Site(context: SimulationContext, oracle: Oracle, number: int, bug: PlantedBug) =
    let id = Guid(number, 0s, 0s, Array.zeroCreate 8)
    let pullers = Dictionary<Replica, CancellationTokenSource>()

    let create name incarnation =
        let table = Replica(context, oracle, id, name, Incarnation(Guid.AllBitsSet, incarnation))
        table.Tamper <- PlantedBug.tamper bug table
        table

    let stop table =
        let isRunning, puller = pullers.TryGetValue table

        if isRunning then
            pullers.Remove table |> ignore
            table.OnPulled <- ignore
            puller.Cancel()

    member _.Id = id
    member val Table = create "flags" 1L
    member val Rings = Map.empty<string, Replica> with get, set
    member this.Tables = [| this.Table; yield! this.Rings.Values |]
    member this.HighestRevision = this.Tables |> Array.map _.Revision |> Array.max

    /// The latest epoch that this site has heard of.
    member val Epoch = SiteEpoch() with get, set

    member val CutOffUntil = TimeSpan.Zero with get, set
    member this.IsConnected = context.Time.Now >= this.CutOffUntil

    /// Whether the site leads in an epoch.
    member _.Leads(epoch: SiteEpoch) = if epoch.Number = 0L then number = 1 else epoch.Site = id

    member this.Accepts(table: Replica) = this.Leads this.Epoch && table.Applied.Epoch = this.Epoch

    member this.AddRing(name, incarnation) =
        let ring = create name incarnation
        this.Rings <- this.Rings.Add(name, ring)
        ring

    member this.DeleteRing(ring: Replica) =
        stop ring
        ring.Tamper <- fun _ -> CompactCommand 0L
        this.Rings <- this.Rings.Remove ring.Name

    /// Another node takes over a table. What the former leader has proposed may still be committed.
    member _.Elect(table: Replica) =
        stop table
        table.Reopen()

    member this.Enter(epoch: SiteEpoch) =
        this.Epoch <- epoch
        Array.iter stop this.Tables

    /// Copies the leader site's list of rings, and starts the pullers that are not running.
    member this.Follow(leader: Site) =
        let counterpart (table: Replica) = leader.Tables |> Array.tryFind (fun theirs -> theirs.Incarnation = table.Incarnation)
        let isReachable () = this.IsConnected && leader.IsConnected && leader.Epoch = this.Epoch
        let hasBegun (table: Replica) = table.Applied.Epoch.CompareTo leader.Epoch >= 0

        if isReachable () then
            this.Tables |> Array.filter (counterpart >> Option.isNone) |> Array.iter this.DeleteRing

            for ring in leader.Rings.Values do
                if not (this.Rings.ContainsKey ring.Name) then this.AddRing(ring.Name, ring.Incarnation.Number) |> ignore

            for table in this.Tables |> Array.filter (pullers.ContainsKey >> not) do
                this.Pull(table, fun () -> if isReachable () then counterpart table |> Option.filter hasBegun else None)

    member private this.Pull(table: Replica, find: unit -> Replica option) : unit =
        let link = Link(context, oracle, table, find, bug <> PullerDoesNotHoldBack)

        let options =
            PullOptions(
                WindowBytes = context.Choose [| 400L; 1L <<< 20 |],
                HeldBytes = context.Choose [| 500L; 1L <<< 20 |],
                LongestWait = TimeSpan.FromSeconds 1.
            )

        let puller =
            TablePuller(
                table,
                table.Name,
                table.Incarnation,
                true,
                link,
                options,
                context.Random,
                context.Time,
                NullLogger.Instance,
                link,
                Epoch = this.Epoch
            )

        let stopping = new CancellationTokenSource()
        pullers[table] <- stopping
        table.OnPulled <- link.Check

        task {
            try
                do! puller.RunAsync stopping.Token
            with e ->
                context.Blame $"the puller of {table} failed: {e}"
        }
        |> ignore
