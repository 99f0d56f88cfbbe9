namespace Regatta.Simulator

open System
open System.Collections.Generic
open Google.Protobuf
open Regatta.Core
open Regatta.Protocol.Replication
open Regatta.Replication
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Groups
open Regatta.Testing.Simulation.Networking

/// A voter's answer to a request for a reservation, or for the promise of an epoch.
[<NoComparison>]
type private ObservedVote =
    { Site: Guid
      Epoch: SiteEpoch option
      Set: WitnessSet
      IsGranted: bool
      After: VoterRecord }

/// What shows that a site relies on a lease: at `At` it is known to have needed one at some time from `Since` on.
[<NoComparison>]
type private LeaseUse = { Kind: string; Epoch: SiteEpoch; Since: TimeSpan; At: TimeSpan }

/// The time from the naming of witnesses until G11 ends.
type private WitnessEra(world: World, events: WitnessEvents, roles: WitnessRoles) =
    let leaseEnds = Dictionary<SiteEpoch * WitnessSet, int64>()
    let renewals = List<Guid * TimeSpan>()
    let uses = Dictionary<Guid * int, LeaseUse>()

    member _.Events = events
    member _.Roles = roles
    member val InForceSince = TimeSpan.MaxValue with get, set
    member val EndedAt = TimeSpan.MaxValue with get, set

    member private _.Stored(record: VoterRecord) =
        [ $"voter |-> {events.Voter record.Id}"
          $"promised |-> {events.Epoch(CommandProtoMapper.FromProto record.Promised)}"
          $"stored |-> {events.Set record.Set}" ]

    member era.Restart(at: TimeSpan, record: VoterRecord) = events.Add(at, "Restart", fun () -> era.Stored record)

    member era.Vote(vote: ObservedVote) =
        let action =
            match vote.Epoch with
            | None -> if roles.IsReserving(vote.Site, vote.Set) then "Reserve" else "LateReserve"
            | Some epoch -> if roles.AsksForPromise(vote.Site, epoch, vote.Set) then "Promise" else "LatePromise"

        let fields () =
            [ if vote.IsGranted then "kind |-> \"granted\"" else "kind |-> \"refused\""
              $"site |-> {events.Site vote.Site}"
              for epoch in Option.toList vote.Epoch do
                  $"epoch |-> {events.Epoch epoch}"
              $"set |-> {events.Set vote.Set}"
              yield! era.Stored vote.After ]

        events.AddSite vote.Site
        events.Add(world.Scheduler.Now, action, fields)

    /// Leaves out a lease that ends before one that another node has for the same request.
    member _.Renew(site: Guid, lease: NodeLease) =
        let now, ends = world.Scheduler.Now, WitnessEvents.Milliseconds lease.Ends
        let ticks = ends - WitnessEvents.Milliseconds now

        let fields () =
            [ $"site |-> {events.Site site}"
              $"epoch |-> {events.Epoch lease.Epoch}"
              $"set |-> {events.Set lease.Set}"
              $"ticks |-> {ticks}" ]

        if ticks > 0L && ends > leaseEnds.GetValueOrDefault((lease.Epoch, lease.Set), 0L) then
            leaseEnds[(lease.Epoch, lease.Set)] <- ends
            renewals.Add((site, now))
            events.AddSite site
            events.Add(now, (if roles.Leads(site, lease.Epoch, lease.Set) then "Renew" else "LateRenew"), fields)

    /// Between two renewals a site's lease only shrinks, so only the latest use is kept.
    member era.Use(used: LeaseUse) =
        let site = events.OwnerOf used.Epoch
        let period = site, renewals.FindLastIndex(fun (renewer, at) -> renewer = site && at <= used.At)
        let isLatest = uses.TryFind period |> Option.forall (fun kept -> kept.Since < used.Since)
        if used.Since >= era.InForceSince && used.At < era.EndedAt && isLatest then uses[period] <- used

    member _.AddUses() =
        for KeyValue((site, _), used) in uses do
            let fields () =
                [ $"kind |-> \"{used.Kind}\""
                  $"site |-> {events.Site site}"
                  $"epoch |-> {events.Epoch used.Epoch}"
                  $"since |-> {events.Time used.Since}" ]

            events.AddSite site
            events.Add(used.At, "Acknowledge", fields)

/// What was last seen of a node's process.
[<ReferenceEquality>]
type private WatchedProcess =
    {
        Probe: WitnessProbe
        Site: Guid
        mutable Memory: VoterMemory
        mutable Record: VoterRecord option
        /// The set of its last query that a voter has granted. It reserves with that one.
        mutable Queried: WitnessSet option
        mutable Candidacy: Candidacy option
        /// The candidacy that has caught up, until a request shows its epoch.
        mutable Unnamed: Candidacy option
    }

/// Records the events of tla/WitnessesTrace. Votes come from the network; all else is read from the nodes after each step of the scheduler.
type WitnessTrace(fleet: Fleet, oracle: Oracle, emit: string -> unit) =
    let world, founder = fleet.World, fleet.Sites.Head.Id
    let nodes = Array.ofSeq fleet.Nodes
    let nodesByMachine = Dictionary(dict [ for node in nodes -> node.Machine, node ])
    let processes = Dictionary<Node, WatchedProcess>()
    let promises = Dictionary<ByteString, SiteEpoch>()
    let sets = Dictionary<ChainHash, WitnessSet>()
    let writers = List<unit -> unit>()
    let eras = List<WitnessEra>()
    let mutable current: WitnessEra option = None
    let mutable sampledAt = 0L

    let inEra (action: WitnessEra -> unit) = Option.iter action current

    let endEra (reason: string) (era: WitnessEra) =
        era.Events.Add(world.Scheduler.Now, "End", fun () -> [ $"kind |-> \"{reason}\"" ])
        era.EndedAt <- world.Scheduler.Now
        current <- None

    let beginEra (site: Guid) (epoch: SiteEpoch) (set: WitnessSet) =
        let events, promised = WitnessEvents(world.Scheduler.Now, founder, set), Dictionary promises
        let era = WitnessEra(world, events, WitnessRoles(world, events, site, epoch, set))
        fleet.Sites |> List.iter (_.Id >> events.AddSite)
        promised.Values |> Seq.iter (events.OwnerOf >> events.AddSite)
        eras.Add era
        current <- Some era

        writers.Add(fun () ->
            era.AddUses()
            List.iter emit (events.Lines(site, promised)))

        for watched in processes.Values do
            watched.Candidacy <- None

    let beginCandidacy (watched: WatchedProcess) (set: WitnessSet) (era: WitnessEra) =
        let candidacy = { Site = watched.Site; Set = set; CaughtUpAt = None; Epoch = None }

        watched.Candidacy <- Some candidacy
        watched.Queried <- None
        era.Roles.BeginPromotion candidacy

    let followCandidacy (watched: WatchedProcess) (isRunning: bool) (candidacy: Candidacy) (era: WitnessEra) =
        let probe = watched.Probe

        if isRunning && probe.HasReserved && candidacy.CaughtUpAt.IsNone then
            watched.Unnamed <- Some candidacy
            era.Roles.CatchUp candidacy
        elif not (isRunning && (probe.IsReserving || probe.HasReserved)) then
            watched.Candidacy <- None

            if isRunning && probe.IsCommitting then
                era.Roles.CommitEpoch candidacy
            else
                era.Roles.GiveUp(candidacy, probe.IsLeaderSite)

    let voted (asker: WatchedProcess option) (vote: ObservedVote) (era: WitnessEra) =
        for watched in Option.toList asker do
            match vote.Epoch, watched.Unnamed with
            | None, _ when watched.Probe.IsReserving && watched.Candidacy.IsNone -> beginCandidacy watched vote.Set era
            // A leader site's forced epoch is that of its set.
            | Some epoch, Some candidacy when epoch.IsForced && epoch <> CommandProtoMapper.FromProto vote.Set.Epoch ->
                candidacy.Epoch <- Some epoch
                watched.Unnamed <- None
            | _ -> ()

        era.Vote vote

    /// Takes the voter's new state, and returns whether it differs.
    let takeVoter (watched: WatchedProcess) =
        match watched.Probe.TakeVoter(), watched.Probe.Record with
        | NonNull memory, NonNull record ->
            let hasChanged = memory <> watched.Memory || watched.Record <> Some record
            watched.Memory <- memory
            watched.Record <- Some record
            promises[record.Id] <- CommandProtoMapper.FromProto record.Promised
            hasChanged
        | _ -> false

    /// A change of the voter's state without a call is its vote for its own site.
    let lookForOwnVote (watched: WatchedProcess) =
        let before, stored = watched.Memory, watched.Record

        if takeVoter watched then
            let after, record = watched.Memory, watched.Record.Value
            let isSet (struct (site: Nullable<Guid>, _)) = site.HasValue
            let isReserve = after.Reservation <> before.Reservation && isSet after.Reservation
            let isGranted = after.Lease <> before.Lease && isSet after.Lease
            let reservedWith = watched.Candidacy |> Option.map _.Set |> Option.orElse watched.Queried

            let vote =
                { Site = watched.Site
                  Epoch = if isReserve then None else Some(CommandProtoMapper.FromProto record.Promised)
                  Set = if isReserve then defaultArg reservedWith record.Set else record.Set
                  IsGranted = isGranted
                  After = record }

            if isReserve || isGranted || stored <> Some record then
                inEra (fun era -> if era.Events.Knows vote.Set then voted (Some watched) vote era)

    let started (node: Node) (probe: WitnessProbe) =
        processes[node] <-
            { Probe = probe
              Site = node.Site.Id
              Memory = VoterMemory(Unchecked.defaultof<_>, Unchecked.defaultof<_>)
              Record = Option.ofObj probe.Record
              Queried = None
              Candidacy = None
              Unnamed = None }

        for record in Option.toList (Option.ofObj probe.Record) do
            if promises.ContainsKey record.Id then inEra (fun era -> era.Restart(probe.StartedAt, record))

    let watch (node: Node) =
        let probe = node.WitnessProbe

        match processes.TryFind node with
        | Some watched ->
            let isRunning = obj.ReferenceEquals(watched.Probe, probe)
            if watched.Candidacy.IsSome then inEra (followCandidacy watched isRunning watched.Candidacy.Value)
            if not isRunning then processes.Remove node |> ignore
        | None -> ()

        match probe with
        | NonNull probe ->
            if not (processes.ContainsKey node) then started node probe
            let watched = processes[node]
            lookForOwnVote watched

            match probe.TakeLease() with
            | NonNull lease -> inEra (fun era -> if era.Events.Knows lease.Set then era.Renew(watched.Site, lease))
            | Null -> ()
        | Null -> ()

    let sample (era: WitnessEra) =
        let now, isInForce = world.Scheduler.Now, oracle.HadWitnesses fleet.Journal.Seconds
        if isInForce then era.InForceSince <- min era.InForceSince now

        for KeyValue(node, watched) in processes do
            if node.IsServing && isInForce then
                for epoch in Option.toList (Option.ofNullable watched.Probe.WritableEpoch) do
                    era.Use { Kind = "gate"; Epoch = epoch; Since = now; At = now }

    let stepped () =
        let millisecond = WitnessEvents.Milliseconds world.Scheduler.Now

        if millisecond <> sampledAt then
            sampledAt <- millisecond

            inEra (fun era ->
                if era.InForceSince < TimeSpan.MaxValue && not (oracle.HadWitnesses fleet.Journal.Seconds) then endEra "G11 ends" era)

            inEra sample

        Array.iter watch nodes

    let answered (call: AnsweredCall) =
        match call.Request, call.Reply with
        | (:? VoteRequest as request), (:? VoteResponse as reply) ->
            let processAt machine = nodesByMachine.TryFind machine |> Option.bind processes.TryFind
            let asker, isGranted = processAt call.Client, reply.Refusal = ""
            let hasChanged = processAt call.Server |> Option.exists takeVoter

            let vote =
                { Site = CommandProtoMapper.Id request.Site
                  Epoch = if request.Kind = VoteRequest.Types.Kind.Promise then Some(CommandProtoMapper.FromProto request.Epoch) else None
                  Set = request.Set
                  IsGranted = isGranted
                  After = reply.Voter }

            if request.Kind = VoteRequest.Types.Kind.Query then
                for watched in Option.toList asker do
                    if watched.Probe.IsReserving && isGranted then watched.Queried <- Some request.Set
            elif isGranted || hasChanged then
                inEra (fun era -> if era.Events.Knows vote.Set then voted asker vote era)
        | _ -> ()

    let changed (site: Guid) (commit: Commit) (before: WitnessSet) (set: WitnessSet) (era: WitnessEra) =
        let isFirstSet = before.IsChanging && before.Former.Count = 0

        if isFirstSet && set.Version <> before.Version && set.Sites.Equals before.Sites then
            era.Events.AddFirstSetAgain set
        elif era.InForceSince = TimeSpan.MaxValue then
            endEra "the witnesses are not yet in force" era
        elif commit.Epoch = commit.ParentEpoch then
            era.Events.AddSet(set, before)
            era.Roles.ChangeVoters(site, commit.Epoch, before, set)
        elif commit.Epoch.IsForced then
            era.Roles.StoreEpoch(commit.Epoch, set)
        else
            era.Roles.HandOver(commit.ParentEpoch, commit.Epoch, set)

    let committed (node: Node, entry: AppliedEntry, commit: Commit) =
        if commit.Table = Catalogue.name then
            let before, set = sets.GetValueOrDefault(entry.Before.Chain, WitnessSet()), WitnessProbe.SetOf entry.Store
            sets[commit.State.Chain] <- set

            if before.Sites.Count = 0 && set.IsChanging && current.IsNone then beginEra node.Site.Id commit.Epoch set
            elif set <> before || commit.Epoch <> commit.ParentEpoch then inEra (changed node.Site.Id commit before set)

    /// The site must have had a lease between the commit and the answer to a write, or during a global read.
    let noteAnswer (answer: Answer, commit: Commit) =
        let since, ended = TimeSpan.FromSeconds(max answer.Began commit.At), TimeSpan.FromSeconds answer.Ended

        // The first entry of an epoch is written by the former leader site, and read at either.
        if commit.Epoch = commit.ParentEpoch then
            eras |> Seq.iter _.Use({ Kind = "answer"; Epoch = commit.Epoch; Since = since; At = ended })

    let conclude (answers: (Answer * Commit) list) =
        List.iter noteAnswer answers
        writers |> Seq.iter (fun write -> write ())

    do
        world.Scheduler.Stepped.Add(fun _ -> stepped ())
        world.Network.Answered.Add answered
        oracle.Lineage.Committed.Add committed
        oracle.Concluded.Add conclude

    static member Specification =
        { Name = "Witnesses"
          Actions =
            [ "Tick"; "Reserve"; "Promise"; "Restart"; "BeginPromotion"; "CatchUp"; "CommitEpoch"; "Renew" ]
            @ [ "HandOver"; "ChangeVoters"; "StepDown" ]
          Record = fun fleet oracle emit -> if fleet.Plan.Has Feature.Witnesses then WitnessTrace(fleet, oracle, emit) |> ignore }
