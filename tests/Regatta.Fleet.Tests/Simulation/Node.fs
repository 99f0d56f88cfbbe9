namespace Regatta.Fleet.Tests.Simulation

open System
open System.Threading
open System.Threading.Tasks
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Core
open Regatta.Replication.Pull

/// Runs a site from its start until it is killed: the real pullers, probes, gossip and the choice of an upstream.
[<Sealed>]
type internal Node(network: Network, site: Site) =
    let context, oracle, running = network.Context, network.Oracle, site.Process
    let mutable stream: Stream option = None
    let mutable pulling: (SiteEpoch * CancellationTokenSource) option = None
    let mutable lastUpstream: int option = None

    let supervise (work: Task) =
        let check () = if work.IsFaulted then oracle.Blame(NoConvergence, $"site {site.Number} has failed: {work.Exception}")
        work.GetAwaiter().OnCompleted(Action check)

    let upstream () = site.Upstream |> Option.defaultWith (fun () -> raise (LeaderSiteException(LeaderSiteFailure.Unreachable, "none")))

    let connect () =
        if not (stream |> Option.exists _.IsUsable) then stream <- Some(Stream(network, site, network.Sites[upstream ()]))
        stream.Value

    let stage (table: Replica) (least: int64) (token: CancellationToken) =
        let followed = site.Known

        let serve (other: Site) =
            let theirs = other.Tables[table.Number]
            Task.FromResult(if other.Refusal(theirs, followed).IsNone then Some theirs.Snapshot else None)

        task {
            match! network.Call(site, upstream (), serve) with
            | Some(Some(applied, state)) when applied.Revision >= least && not token.IsCancellationRequested ->
                table.Stage state
                return InstallCommand(applied.Incarnation, applied.Revision, applied.Chain, UInt128.Zero, Epoch = applied.Epoch)
            | _ -> return raise (IO.IOException "the upstream has sent none")
        }

    let pull (token: CancellationToken) (table: Replica) =
        let source =
            { new ILeaderSite with
                member _.TablesAsync _ = raise (NotSupportedException())
                member _.PullAsync(_, position, token) = connect().Pull(table.Number, position, token)
                // The break of a forced promotion follows the clock, so it is above all lost revisions.
                member _.BreakAsync(_, _, _, _) = Task.FromResult true }

        let snapshots =
            { new ISnapshotSource with
                member _.StageAsync(_, _, _, least, token) = stage table least token }

        let incarnation, log = table.Applied.Incarnation, NullLogger.Instance
        let options, random, time = PullOptions(), context.Random, context.Time

        let puller =
            TablePuller(table, table.Name, incarnation, true, source, options, random, time, log, snapshots, Epoch = site.Known)

        running.Pullers[table.Number] <- puller
        supervise (puller.RunAsync token)

    /// Pullers live for one epoch, and survive a change of the upstream.
    let reconcile () =
        let epoch = if running.IsAlive && site.Upstream.IsSome then Some site.Known else None

        if epoch <> Option.map fst pulling then
            pulling |> Option.iter (fun (_, ending) -> ending.Cancel())
            stream |> Option.iter _.Close()
            running.Pullers.Clear()
            pulling <- epoch |> Option.map (fun epoch -> epoch, CancellationTokenSource.CreateLinkedTokenSource running.Ending.Token)
            pulling |> Option.iter (fun (_, ending) -> Array.iter (pull ending.Token) site.Tables)
        elif site.Upstream <> lastUpstream then
            running.Pullers.Values |> Seq.iter _.RetryNow()

        lastUpstream <- site.Upstream

    let probe () =
        reconcile ()
        let isDue = running.Pace.IsDue(running.WasProbed, Array.sumBy (fun (table: Replica) -> table.Applied.Revision) site.Tables)
        running.WasProbed <- false
        if isDue && not site.Leads && site.Upstream.IsSome then connect().Probe()

        for table in site.Tables do
            if site.Accepts table && context.Time.Now >= table.StuckUntil then
                let own = table.Watermark
                running.Freshness[table.Number].Confirm &own
                oracle.Confirms site.Known
            elif not site.Leads && site.IsFenced table && not (oracle.IsLost(table.Applied, Int64.MaxValue)) then
                oracle.Blame(FalseAlarm, $"{table.Name} has only valid writes, but is {site.State table}")

    let gossip () =
        for other in context.Random.Next network.Sites.Length :: Option.toList site.Upstream do
            supervise (network.Gossip(site, other))

    let whileAlive action () =
        if running.IsAlive then action ()
        running.IsAlive

    member _.Start() =
        site.Redirected.Add reconcile
        network.Every(seconds 0.2, whileAlive probe)
        network.Every(seconds 1., whileAlive gossip)
        supervise (Selector(network, site).RunAsync())
