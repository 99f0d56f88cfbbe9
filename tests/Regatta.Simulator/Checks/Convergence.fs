/// What must hold within a bound of virtual time after all faults have ended.
module Regatta.Simulator.Convergence

open System
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Core
open Regatta.Protocol
open Regatta.Testing.Simulation

/// In seconds.
let private convergenceTimeout = 60.0

/// The bound of G12, in seconds.
let progressBound = 15.0

/// Why a node does not follow the leader site, whose tables were at these positions a moment ago.
let private lag (positions: (string * AppliedState) list) (node: Node) =
    let own = node.Tables |> Seq.map (fun (struct (_, store)) -> store) |> List.ofSeq
    let isMarked = IO.File.Exists(IO.Path.Combine(node.Data, "restored"))

    let lacks (name: string, wanted: AppliedState) =
        match own |> List.tryFind (fun store -> store.Applied.Incarnation = wanted.Incarnation) with
        | None -> Some $"lacks {name}"
        | Some store when store.Epoch <> wanted.Epoch -> Some $"has {name} in epoch {store.Epoch.Number}, not {wanted.Epoch.Number}"
        | Some store when store.Revision < wanted.Revision -> Some $"has revision {store.Revision} of {name}, not {wanted.Revision}"
        | Some store ->
            let chain = store.ReadChainHash wanted.Revision

            if wanted.Revision > 0L && chain.Found && chain.Chain <> wanted.Chain then
                Some $"has another history of {name}"
            else
                None

    List.tryPick lacks positions
    |> Option.orElseWith (fun () -> Seq.tryHead node.DamagedTables |> Option.map (fun one -> $"has not repaired group {one.GroupId}"))
    |> Option.orElseWith (fun () -> Seq.tryHead node.NotReadyReasons |> Option.map ((+) "is not ready: "))
    |> Option.orElseWith (fun () -> Some "is still marked as a copy" |> Option.filter (fun _ -> isMarked))
    |> Option.map (fun text -> node.Site, $"{node.Name} {text}")

/// A site must return to the relay that it prefers, unless that could close a cycle, or the relay is far from the leader site and so lags.
let private detour (fleet: Fleet) (oracle: Oracle) (site: Site) =
    match fleet.UpstreamsOf site with
    | relay :: _ when oracle.LatestEpoch.Number = 0L && fleet.UpstreamsOf relay = oracle.Leaders && oracle.IsNear(site, relay) ->
        let isConfigured = site.Options["replication.leader-address"].StartsWith relay.Addresses

        if isConfigured && oracle.IsNear(relay, oracle.Leader) && site.Nodes[0].Relay <> relay.Name then
            Some(site, $"{site.Name} has not returned to {relay.Name}")
        else
            None
    | _ -> None

/// A promotion asks only the nodes that its catalogue lists.
let private unregistered (fleet: Fleet) (leader: Site) =
    let isListed (node: Node) (catalogue: ITableStore) =
        use view = catalogue.OpenView()
        let key = Text.Encoding.UTF8.GetBytes $"site/{node.Site.Id:N}/{node.Id}"
        let mutable header = RecordHeader()
        view.TryGetHeader(ReadOnlySpan key, &header)

    fleet.Nodes
    |> Seq.filter (fun node -> node.Site <> leader && fleet.IsTrusted node.Site && node.Site.HasAddress)
    |> Seq.tryFind (fun node -> not (fleet.Table(leader.Nodes[0], Catalogue.name) |> Option.exists (isListed node)))
    |> Option.map (fun node -> node.Site, $"{leader.Name} has not registered {node.Name}")

/// Writes through every site, and waits until all nodes have that and the leader site hears from all sites.
let private disagreement (fleet: Fleet) (oracle: Oracle) =
    task {
        let leader = oracle.Leader
        let timeout = min 10.0 (2.0 + 4.0 * (fleet.Sites |> List.sumBy (fun site -> oracle.RoundTrip(site, leader))))
        let options () = Calls.withDeadline fleet.World.Clock timeout fleet.Tokens.Admin

        let write (site: Site) =
            task {
                try
                    let request = V1.PutRequest(Table = Calls.bytes Layout.permanentTable, Key = Calls.bytes "agreed")
                    let! _ = V1.KV.KVClient(fleet.EndpointOf(site.Nodes[0]).V1).PutAsync(request, options ())
                    return None
                with :? Grpc.Core.RpcException as e ->
                    return Some(site, $"{site.Name} accepts no write: {e.Status.Detail}")
            }

        let! refusals = Task.WhenAll(List.map write fleet.Sites)
        let unlisted = unregistered fleet leader
        let positions = [ for struct (name, store) in leader.Nodes[0].Tables -> name, store.Applied ]
        let nodes = leader :: fleet.Sites |> Seq.distinct |> Seq.collect _.Nodes

        let! lagging =
            fleet.Await(
                (if Array.exists Option.isSome refusals then 0.0 else 4.0),
                fun () -> Task.FromResult(Seq.tryPick (lag positions) nodes)
            )

        let listing = V1Ext.Site.SiteClient(fleet.EndpointOf(leader.Nodes[0]).V1)
        let! listed = Calls.tryCall (fun () -> listing.SitesAsync(V1Ext.SitesRequest(), options ()).ResponseAsync)

        let unheard (site: Site) =
            let isHeard =
                listed |> Option.exists (fun all -> all.Sites |> Seq.exists (fun one -> one.Name = site.Name && one.AgeMs < 15_000UL))

            if isHeard then None else Some(site, $"{leader.Name} has no report of {site.Name}")

        return
            List.tryPick
                id
                [ lagging; yield! refusals; unlisted; List.tryPick unheard fleet.Sites; List.tryPick (detour fleet oracle) fleet.Sites ]
    }

/// A site fetches one snapshot at a time, and each takes two round trips.
let private timeForSnapshots (fleet: Fleet) (leader: Site) =
    let farthest = fleet.Sites |> List.map (fun site -> fleet.World.Network.RoundTrip(site.Name, leader.Name)) |> List.max
    let tables = fleet.Sites |> List.map (fun site -> Seq.length site.Nodes[0].Tables) |> List.max
    2.0 * farthest.TotalSeconds * float tables

/// A new site can begin only when its relay is ready. It needs twelve round trips to connect, and for three snapshots.
let private timeForFirstStarts (fleet: Fleet) =
    let viaRelay (site: Site) =
        match fleet.UpstreamsOf site with
        | relay :: _ when relay <> fleet.Sites.Head -> 12.0 * fleet.World.Network.RoundTrip(site.Name, relay.Name).TotalSeconds
        | _ -> 0.0

    if fleet.Journal.Steps.Count = 0 then List.sumBy viaRelay fleet.Sites else 0.0

/// An operator's repair would hide a recovery that does not end by itself. So the advice must have a cause.
let checkAdvice (fleet: Fleet) (oracle: Oracle) (advice: Advice, outcome: CommandOutcome) =
    let isWitnessLost = oracle.HasIncident [ SiteRecovered; SiteRebuilt; DisksRestored; RightsRevoked ]
    let mayHavePromised = oracle.HasIncident [ ForcedPromotion ] && fleet.Journal.Reached.Contains "vote granted"
    fleet.Journal.Reach "advice followed"

    if outcome.Errors.Contains "there is nothing to adopt" then
        fleet.Journal.Fail("advice", $"{advice.At} refuses `regatta {advice.Command}`, which it has advised")

    if
        not (isWitnessLost || oracle.IsOutrankedByLoss)
        && (advice.Command.Contains "--without-witnesses"
            || not (mayHavePromised || oracle.HasIncident [ RivalEpochs; HandoverDamaged ]))
    then
        fleet.Journal.Fail("advice", $"no site has lost a disk or a right, but {advice.At} is told to run `regatta {advice.Command}`")

let private nameWitnesses (fleet: Fleet) (oracle: Oracle) (nemesis: Nemesis) =
    task {
        // A distant site can agree with the others some seconds before it has registered. The error then advises a second try.
        let! first = nemesis.NameWitnesses()
        let! named = if first.Errors.Contains "try again" then nemesis.NameWitnesses() else Task.FromResult first
        if named.Code <> 0 then fleet.Journal.Fail("witnesses", named.Errors)
        oracle.RecordWitnesses(named.Code = 0)
    }

/// Ends all faults, and calls the operator for as long as something is wrong. Returns whether the sites then agree.
let settle (fleet: Fleet) (oracle: Oracle) (nemesis: Nemesis) (operator: Operator) (clients: MovingClients) (caches: Caches.CacheWorkload) =
    let journal = fleet.Journal
    let healedAt = ref 0.0

    let findProblem () =
        task {
            let! problem = disagreement fleet oracle

            let leftOver () =
                Fallbacks.findHalfDone fleet oracle
                |> Option.orElseWith (fun () -> clients.FindStranded healedAt.Value)
                |> Option.orElseWith caches.FindStranded

            return problem |> Option.orElseWith (fun () -> leftOver () |> Option.map (fun text -> oracle.Leader, text))
        }

    let attempt () =
        task {
            do! nemesis.UndoUnrepairable()
            if operator.Undo.Count > 0 then do! operator.Repair()
            let! problem = findProblem ()

            let! unfinished =
                if problem.IsNone && journal.Steps.Count > 0 then operator.FindUnfinished oracle.Leader.Name else Task.FromResult None

            if (problem.IsSome || unfinished.IsSome) && operator.Undo.Count = 0 then do! operator.Repair()
            return unfinished |> Option.map (fun message -> oracle.Leader, $"`status` still says: {message}") |> Option.orElse problem
        }

    /// The operator can use up the time, at distant sites or with many tables. So G12's bound also counts from each new repair.
    let converge () =
        task {
            let repairedAt = Collections.Generic.Dictionary<string * string, float>()

            use _ =
                operator.Followed.Subscribe(fun (advice: Advice, outcome: CommandOutcome) ->
                    if outcome.Code = 0 then repairedAt.TryAdd((advice.At, advice.Command), journal.Seconds) |> ignore)

            let! first = fleet.Await(convergenceTimeout + timeForSnapshots fleet oracle.Leader + timeForFirstStarts fleet, attempt)
            let mutable problem = first

            while problem.IsSome && repairedAt.Values |> Seq.exists (fun time -> journal.Seconds < time + progressBound) do
                let! next = fleet.Await(Seq.max repairedAt.Values + progressBound - journal.Seconds, attempt)
                problem <- next

            return problem
        }

    task {
        do! nemesis.Heal()
        healedAt.Value <- journal.Seconds

        match! converge () with
        | None ->
            journal.Log "AGREED"
            journal.Steps.ForEach(fun step -> step.Until <- min step.Until journal.Seconds)
            oracle.RecordAgreement()
            operator.CloseIncident()

            if fleet.Plan.Has Feature.Witnesses && not (oracle.HadWitnesses journal.Seconds) then
                do! nameWitnesses fleet oracle nemesis

            return true
        | Some(site, text) ->
            let! _ = fleet.Run(site, "status --all")
            journal.Fail("convergence", text)
            return false
    }

/// A recovery that has ended stays so: neither the same command nor a restart begins another. The sites must agree.
let repeatRecovery (fleet: Fleet) (oracle: Oracle) (nemesis: Nemesis) =
    task {
        let epoch = oracle.LatestEpoch
        let! _ = fleet.Run(oracle.Leader, "site promote --force --yes")
        if oracle.LatestEpoch <> epoch then fleet.Journal.Fail("needless break", "a healthy leader site begins a new epoch")
        oracle.RecordAgreement()
        do! nemesis.Perform(CrashSite(Leader, 0))
    }

/// Checks the final state of leases, caches and tokens. The sites must agree, and only the caches may still run.
let conclude (fleet: Fleet) (oracle: Oracle) (revocations: (string * Answer) list) (caches: Cache list) =
    task {
        let history, leader = fleet.Journal.History, oracle.Leader.Nodes[0]
        let kept = fleet.Table(leader, Layout.permanentTable).Value
        let! lease = fleet.Await(convergenceTimeout, fun () -> Task.FromResult(Seq.tryHead (kept.ReadLeases false)))

        lease
        |> Option.iter (fun lease -> fleet.Journal.Fail("leases", $"a lease of {lease.TtlSeconds} s has not expired in the end"))

        /// Records what is still wrong when the time is up.
        let expect (by: string) (wrong: unit -> Task<Event option>) =
            task {
                let! event =
                    fleet.Await(
                        convergenceTimeout,
                        fun () ->
                            task {
                                let! answer = Calls.tryCall wrong
                                return Option.flatten answer
                            }
                    )

                event |> Option.iter (fun event -> history.Add(by, history.Now, event))
            }

        // The operator may have given up a table.
        for cache in caches |> List.filter (fun cache -> fleet.Table(leader, cache.Table).IsSome) do
            do!
                expect cache.Name (fun () ->
                    task {
                        let! actual = V1Table(fleet.EndpointOf leader, cache.Table, fleet.Tokens.Admin).List V1.Consistency.Site

                        return
                            if cache.Copy |> Option.exists (fun copy -> copy.Content = actual.Content) then
                                None
                            else
                                Some(CacheAtEnd(cache.Table, cache.Copy, actual))
                    })

        // All nodes have the leader site's catalogue, so they need no more time.
        for owner, _ in revocations do
            for node in fleet.Endpoints do
                let! isAccepted = Calls.tryCall (fun () -> Tokens.isAccepted node (Map(fleet.Tokens.Guests)[owner]))
                history.Add(node.Name, history.Now, TokenAtEnd(node.Site, owner, (isAccepted = Some true)))
    }
