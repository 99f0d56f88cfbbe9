namespace Regatta.Fleet.Tests.Simulation

open System
open System.Collections.Generic
open System.Threading
open Google.Protobuf
open Regatta.Core
open Regatta.Replication.Freshness
open Regatta.Replication.Pull
open Regatta.Replication.Relays
open Regatta.Replication.Tests
open Regatta.Server.Sites.Staleness
open Regatta.Server.Sites.Feed

[<AutoOpen>]
module internal Units =
    let seconds (count: float) = TimeSpan.FromSeconds count
    let microseconds (timestamp: int64) = timestamp / TimeSpan.TicksPerMicrosecond

    /// Sites are numbered from 0, the first leader site.
    let siteId (number: int) = Guid(number, 1s, 0s, Array.zeroCreate 8)

    let siteNumber (id: Guid) = BitConverter.ToInt32(id.ToByteArray(), 0)

/// What a site's node forgets when it is killed.
[<Sealed>]
type internal Process(tables: Replica array) =
    member val Ending = new CancellationTokenSource()
    member val Freshness = tables |> Array.map (fun table -> TableFreshness table)
    member val Pullers = Dictionary<int, TablePuller>()
    member val Round = TimeSpan.Zero, WatermarkRound ByteString.Empty with get, set
    member val Pace = ProbePace(seconds 0.2)
    member val WasProbed = false with get, set
    member val OffersAsked = 0 with get, set
    member val MustChoose = true with get, set

    /// None: the leader site.
    member val Relay: int option = None with get, set

    member val Intent: int option = None with get, set
    member this.IsAlive = not this.Ending.IsCancellationRequested

/// A site of one node, and what it tells others: as RelayGate, WatermarkRounds and Offers do. `configured`: its upstreams in order of
/// preference, where 0 stands for whichever site leads.
[<Sealed>]
type internal Site(context: SimulationContext, oracle: Oracle, bug: PlantedBug, number: int, level: int, configured: int list) =
    let mutable known = SiteEpoch()
    let redirected = Event<unit>()
    let replica table = Replica(context, oracle, $"table {table} at site {number}", siteId number, table, fun () -> known)
    let tables = Array.init 3 replica

    member _.Number = number
    member _.Level = level
    member _.Tables = tables
    member _.Known = known
    member val Process: Process = Process tables with get, set

    /// Until then, all messages from and to it wait.
    member val StalledUntil = TimeSpan.Zero with get, set

    /// Until then, it reaches only sites of the levels below it.
    member val CutUntil = TimeSpan.Zero with get, set

    /// Its epoch or its upstream has changed.
    member _.Redirected = redirected.Publish

    member _.LeaderSite = siteNumber known.Site
    member this.Leads = this.LeaderSite = number
    member this.Accepts(table: Replica) = this.Leads && table.Applied.Epoch = known

    /// The relays that it may use, by rank. None is the leader site, which ranks last unless it is configured.
    member this.Routes: int option array =
        let route other = if this.Leads || other = 0 || other = this.LeaderSite then None else Some other
        configured @ [ 0 ] |> List.map route |> List.distinct |> Array.ofList

    member this.Upstream: int option =
        if this.Leads then (if Array.forall this.Accepts tables then None else Some(siteNumber known.By))
        elif this.Process.MustChoose then None
        else Some(defaultArg this.Process.Relay this.LeaderSite)

    member this.Hear(epoch: SiteEpoch) =
        if epoch.Number > known.Number then
            context.Tell(fun () -> $"site {number} hears of epoch {epoch.Number}")
            known <- epoch
            if this.Leads || this.Process.Relay = Some this.LeaderSite then this.Process.Relay <- None
            redirected.Trigger()

    member this.Use(relay: int option, mustChoose: bool) =
        this.Process.MustChoose <- mustChoose
        this.Process.Relay <- relay |> Option.filter (fun relay -> relay <> this.LeaderSite && not this.Leads)
        context.Tell(fun () -> $"site {number} follows %A{this.Upstream}")
        redirected.Trigger()

    member this.State(table: Replica) : PullState =
        match this.Process.Pullers.TryGetValue table.Number with
        | true, puller -> puller.Status.State
        | _ -> PullState.CatchingUp

    member this.IsFenced(table: Replica) = this.State table = PullState.Fenced || this.State table = PullState.LeaderBehind

    member this.Refusal(table: Replica, followed: SiteEpoch) : RelayRefusal option =
        if not this.Leads then
            let own = RelayedTable(table.Applied.Epoch, table.HasArrived, this.IsFenced table)
            let latest, followed = if bug = IgnoresEpochs then own.Epoch, own.Epoch else known, followed
            Option.ofNullable (RelayRules.Refusal(own, latest, followed, (known.By = siteId number)))
        elif followed.Number > known.Number then
            Some RelayRefusal.OtherEpoch
        elif this.Accepts table then
            None
        else
            Some RelayRefusal.BeforeEpoch

    /// The watermarks for all its streams.
    member this.Round() : WatermarkRound =
        let made, round = this.Process.Round

        if context.Time.Now - made >= seconds 0.1 then
            let rows = ResizeArray()

            for table in tables do
                match Option.ofNullable this.Process.Freshness[table.Number].Latest with
                | Some latest when this.Refusal(table, known).IsNone ->
                    let sent = if bug = MakesItsOwnWatermarks then table.Watermark else latest
                    rows.Add(KnownWatermark(table.Name, int64 table.Number, sent.Revision, sent.Chain, microseconds sent.Timestamp))
                | _ -> ()

            this.Process.Round <- context.Time.Now, round.Next(rows, false)

        snd this.Process.Round

    member this.Staleness(table: Replica) : TimeSpan =
        match this.Process.Freshness[table.Number].Timestamp with
        | TableFreshness.Unknown -> UpstreamOffer.Unknown
        | timestamp -> context.Time.GetElapsedTime timestamp

    member this.IsConfirmed(table: Replica) = this.Leads || known.By = siteId number || this.Staleness table < UpstreamOffer.Unknown

    member this.Own() = UpstreamOffer(readOnlyDict [ for table in tables -> int64 table.Number, this.Staleness table ])

    member this.Offer(followed: SiteEpoch) =
        let isRecent (latest: FreshnessWatermark) = context.Time.GetElapsedTime latest.Timestamp <= seconds 2.

        let isFed =
            this.Process.Freshness |> Array.exists (fun freshness -> Option.exists isRecent (Option.ofNullable freshness.Latest))

        let offered, fetching = Dictionary<int64, TimeSpan>(), HashSet<int64>()

        for table in tables do
            match this.Refusal(table, followed) with
            | None -> offered[int64 table.Number] <- if bug = OffersStaleTablesAsFresh then TimeSpan.Zero else this.Staleness table
            | Some(RelayRefusal.NotArrived | RelayRefusal.BeforeEpoch) when isFed -> fetching.Add(int64 table.Number) |> ignore
            | Some _ -> ()

        UpstreamOffer(offered, Fetching = fetching)
