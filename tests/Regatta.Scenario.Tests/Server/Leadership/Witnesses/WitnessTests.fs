/// With witnesses there are never two leader sites. These are the procedures of docs/how-to/witnesses.md.
module Regatta.Scenario.Tests.WitnessTests

open System
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Scenario.Tests.EdgeTrustTests
open Regatta.Testing
open Regatta.Testing.Sites

let private forceCommand = "site promote --force --yes"
let private noLeaseMessage = "majority of its witnesses"

let private expectFailure (text: string) (running: Task<Outcome>) : Task =
    task {
        let! outcome = running
        Expect.isTrue (outcome.Code <> 0 && outcome.Errors.Contains text) $"a failure that says '{text}': {outcome}"
    }

let private waitForHealthy (sites: int) (leader: Node) = untilPrints $"Healthy: {sites} sites" (fun () -> leader.Run "status")

let private nameWitnesses (eu: Node) =
    task {
        do! untilPrints "will be" (fun () -> eu.Run "site witnesses eu,us,asia --dry-run")
        do! eu.Run "site witnesses eu,us,asia --yes" |> succeeds
    }

/// The leader site eu, us and asia are the witnesses, and have tea=3.
let private startWithWitnesses (fleet: Fleet) =
    task {
        let! eu = fleet.Leader(named "eu")
        do! eu.Run "kv put tea 3" |> succeeds
        let! us = fleet.Follower(eu, named "us")
        let! asia = fleet.Follower(eu, named "asia")
        do! nameWitnesses eu
        return eu, us, asia
    }

/// The leader site can call none of these, and its lease ends.
let private cutOff (leader: Node) (others: Node list) =
    others |> List.iter _.Link.Close()
    untilPrints "refuses writes" (fun () -> leader.Run "status")

let private withoutMajority =
    simulated "a leader site without a majority serves only local reads, and goes on without a break" (fun fleet ->
        task {
            let! eu, us, asia = startWithWitnesses fleet
            let! lease = Etcd.Lease.LeaseClient(eu.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = 60L), withTestTimeout ())
            let! before = eu.Put("lock", "", lease.ID)
            do! cutOff eu [ us; asia ]

            for line in [ "kv put tea 4"; "kv get tea --consistency global"; "kv get tea -t new --consistency global"; "table create new" ] do
                do! eu.Run $"{line} --timeout 1s" |> expectFailure noLeaseMessage

            do! us.Run "kv put tea 4 --timeout 1s" |> expectFailure noLeaseMessage
            let shortDeadline () = CallOptions(deadline = deadlineIn (TimeSpan.FromSeconds 2.))
            let read = Etcd.KV.KVClient(eu.Etcd).RangeAsync(Etcd.RangeRequest(Key = bytes "tea"), shortDeadline ())
            do! expectStatus StatusCode.Unavailable "etcd's linearizable read" read.ResponseAsync

            let renewal =
                V1Ext.Leases.LeasesClient(eu.V1).RenewAsync(V1Ext.LeaseRequest(Table = bytes "default", Id = lease.ID), shortDeadline ())

            do! expectStatus StatusCode.Unavailable "the renewal of a client's lease" renewal.ResponseAsync
            let bounded = V1.RangeRequest(Table = bytes "default", Key = bytes "tea", MaxStalenessMs = 1000UL)

            do!
                expectStatus
                    StatusCode.Unavailable
                    "a bounded read"
                    (V1.KV.KVClient(us.V1).RangeAsync(bounded, shortDeadline ()).ResponseAsync)

            do! eu.Run "kv get tea" |> succeeds
            let! isReady = eu.IsReady()
            Expect.isTrue isReady "load balancers keep the node for local reads"
            asia.Reconnect()
            let! after = eu.Put("lock", "", lease.ID)
            Expect.equal after (before + 1L) "the next revision"
            do! untilPrints "witness us: it does not answer" (fun () -> eu.Run "status")
        })

let private livingLeader =
    simulated "a forced promotion stops an unreachable leader site, and keeps the writes that another site confirmed" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            let direct = [ "--replication.leader-address"; $"http://127.0.0.1:{eu.Ports.Replication}" ]
            do! Fleet.Start(fleet.Site("follower", 1, named "asia" @ direct))
            do! nameWitnesses eu
            eu.Link.Close()
            let promotion, written = us.Run forceCommand, ResizeArray()

            while not promotion.IsCompleted do
                let! put = eu.Run $"kv put key-{written.Count} 1 --wait-for asia --timeout 2s"
                if put.Code = 0 then written.Add $"kv get key-{written.Count}"
                do! sleep 100.

            do! succeeds promotion
            Expect.isGreaterThan written.Count 1 "confirmed writes"
            do! runAll us.Run (List.ofSeq written)
        })

let private unawareLeader =
    simulated "a replaced leader site that reaches nobody accepts nothing after the wait of its start" (fun fleet ->
        task {
            let! eu, us, asia = startWithWitnesses fleet
            do! eu.Stop()
            do! runAll us.Run [ forceCommand; "kv put tea new" ]
            do! Task.WhenAll(us.Stop() :> Task, asia.Stop())
            do! eu.Start()
            do! eu.Run "kv put tea lost --timeout 2s" |> expectFailure noLeaseMessage
            do! Fleet.Start [ us; asia ]
            do! untilPrints "new" (fun () -> eu.Run "kv get tea")
            do! waitForHealthy 3 us
        })

let private lateCommit =
    onlySimulated "a write that commits after the lease has an unknown outcome" (fun fleet ->
        task {
            let! eu, us, asia = startWithWitnesses fleet
            [ us; asia ] |> List.iter _.Link.Close()
            do! sleep 4000.
            eu.DelayCommits("default", TimeSpan.FromSeconds 3.)
            do! eu.Run "kv put tea 4 --timeout 5s" |> expectFailure "may or may not"
            do! untilPrints "4" (fun () -> eu.Run "kv get tea")
        })

let private confirmation =
    onlySimulated "--wait-for confirms no write that reaches a site after the lease" (fun fleet ->
        task {
            let! eu, us, asia = startWithWitnesses fleet
            eu.Link.Close()
            let waiting = eu.Run "kv put tea 4 --wait-for us --wait-timeout 40s --timeout 3s"
            do! cutOff eu [ us; asia ]
            eu.Reconnect()
            do! waiting |> expectFailure "has not confirmed that it still leads"
            us.Reconnect()
            do! runAll eu.Run [ "kv put tea 5"; "kv put tea 6 --wait-for us" ]
            do! asia.Run "kv put tea 7 --wait-for us" |> succeeds
        })

let private overridden =
    simulated "a forced promotion without a majority is refused, unless the operator gives up the witnesses" (fun fleet ->
        task {
            let! eu, us, asia = startWithWitnesses fleet
            do! Task.WhenAll(eu.Stop() :> Task, asia.Stop())
            do! us.Run forceCommand |> expectFailure "--without-witnesses --yes --endpoints "
            let unplanned = V1Ext.Site.SiteClient(us.V1).PromoteAsync(V1Ext.PromoteRequest(Force = true), withTestTimeout ())
            do! expectStatus StatusCode.FailedPrecondition "a promotion without a plan" unplanned.ResponseAsync
            let! plan = us.Run $"{forceCommand} --without-witnesses --dry-run" |> output
            Expect.stringContains plan "gives up the guarantee" "the plan"
            do! runAll us.Run [ $"{forceCommand} --without-witnesses"; "kv put tea 4" ]
            do! untilPrints "there are no witnesses" (fun () -> us.Run "site witnesses")
            do! Fleet.Start [ eu; asia ]
            do! waitForHealthy 3 us
            do! runAll us.Run [ "site witnesses eu,us,asia --yes"; "kv put tea 5" ]
        })

let private deadCandidate =
    onlySimulated "the leader site goes on without a break after a candidate has died" (fun fleet ->
        task {
            let! eu, us, _ = startWithWitnesses fleet
            let! before = eu.Put("tea", "4")
            eu.Link.Delay(TimeSpan.FromMilliseconds 300.)
            let promotion = V1Ext.Site.SiteClient(us.V1).PromoteAsync(V1Ext.PromoteRequest(Force = true), withTestTimeout ())
            do! fleet.WaitForLog "Site lease reserved"
            // A node that is stopped would complete its calls.
            promotion.Dispose()
            do! us.Stop()
            do! eu.Run "kv put tea 5 --timeout 1s" |> expectFailure noLeaseMessage
            let! after = eu.Put("tea", "5")
            Expect.equal after (before + 1L) "the next revision"
            eu.Link.Delay TimeSpan.Zero
            do! us.Start()
            do! waitForHealthy 3 eu
        })

let private twoCandidates =
    onlySimulated "of two candidates at the same time only one is promoted" (fun fleet ->
        task {
            let! eu, us, asia = startWithWitnesses fleet
            // The loser asks again between the winner's promise and its first renewal.
            [ eu; us; asia ] |> List.iter _.Link.Delay(TimeSpan.FromMilliseconds 400.)
            let! outcomes = Task.WhenAll(us.Run forceCommand, asia.Run forceCommand)
            Expect.hasCountOf outcomes 1u (fun outcome -> outcome.Code = 0) $"promotions: %A{outcomes}"
            Expect.hasLength (fleet.Log.Split "Site lease reserved") 2 "the log, split at each reservation"
            [ eu; us; asia ] |> List.iter _.Link.Delay(TimeSpan.Zero)
            do! waitForHealthy 3 us
        })

let private unleasedCandidate (isReplaced: bool) =
    onlySimulated
        $"""a forced promotion ends if its site is {if isReplaced then "replaced" else "cut off"} before its first lease"""
        (fun fleet ->
            task {
                let! eu, us, asia = startWithWitnesses fleet
                [ eu; asia ] |> List.iter _.Link.Delay(TimeSpan.FromMilliseconds 400.)
                let promotion = us.Run forceCommand
                do! fleet.WaitForLog "after ForcedPromotionApplied"
                [ eu; asia ] |> List.iter _.Link.Close()
                if isReplaced then do! asia.Run forceCommand |> succeeds
                do! promotion |> expectFailure (if isReplaced then "promoted during this promotion" else noLeaseMessage)
            })

let private handover =
    simulated "a planned handover passes the lease on, and is refused at a site that could not keep it" (fun fleet ->
        task {
            let! eu, us, asia = startWithWitnesses fleet
            let! before = eu.Put("tea", "4")

            for site in [ us; asia; eu ] do
                do! (site.Run "site promote").WaitAsync(TimeSpan.FromSeconds 4., clock ()) |> succeeds
                do! waitForHealthy 3 site

            let! after = eu.Put("tea", "5")
            Expect.isLessThan after (before + 10L) "the next revision"
            let! lab = fleet.Follower(eu, named "lab")
            [ us; asia ] |> List.iter _.Link.Close()
            do! lab.Run "site promote" |> expectFailure "a majority of the witnesses ("
        })

let private lostDisk =
    simulated "a witness on a copied disk does not vote until the leader site has admitted it again" (fun fleet ->
        task {
            let! eu, us, asia = startWithWitnesses fleet
            do! Task.WhenAll(eu.Stop() :> Task, asia.Stop())
            asia.CopyDisk () ()
            do! asia.Start()
            do! us.Run forceCommand |> expectFailure "asia: its data directory was replaced"
            do! eu.Start()
            do! waitForHealthy 3 eu
            do! eu.Stop()
            do! runAll us.Run [ forceCommand; "kv put tea 4" ]
        })

/// Three sites with TLS and rules. One of them is stopped, and has a copy of its disk from before they became witnesses.
let private withOldCopy (fleet: Fleet) (isOfLeader: bool) =
    task {
        let! ca, home, standby, edge = threeSites fleet "edge" [ "access grant edge * follow,promote" ]
        let site = if isOfLeader then home else standby
        do! site.Stop()
        let restore = site.CopyDisk()
        do! site.Start()
        do! runAll (ca.RunAsRoot home) [ "site witnesses home,standby,edge --yes"; "kv put tea confirmed --wait-for edge" ]
        do! site.Stop()
        restore ()
        return ca, home, standby, edge
    }

let private ignorantCandidate =
    simulated "a site that was promoted without knowing of the witnesses is not followed, and stops when it hears of them" (fun fleet ->
        task {
            let! ca, home, standby, edge = withOldCopy fleet false
            [ home; edge ] |> List.iter _.Link.Close()
            do! standby.Start()
            do! ca.RunAsRoot standby forceCommand |> succeeds
            [ home; edge ] |> List.iter _.Reconnect()
            do! untilPrints "this site is out of date" (fun () -> ca.RunAsRoot standby "kv put tea lost --timeout 1s")
            do! ca.RunAsRoot standby forceCommand |> expectFailure "this site is out of date"
            do! untilPrints "--force` at the leader site" (fun () -> ca.RunAsRoot home "status")
            do! runAll (ca.RunAsRoot home) [ "kv put milk 1"; forceCommand ]
            do! untilPrints "confirmed" (fun () -> ca.RunAsRoot standby "kv get tea")
        })

let private ignorantLeader =
    simulated "a leader site on a copy from before the witnesses holds writes until the operator gives them up" (fun fleet ->
        task {
            let! ca, home, standby, edge = withOldCopy fleet true
            do! home.StartUnawareOf [ standby; edge ]
            do! untilPrints "this site is out of date" (fun () -> ca.RunAsRoot home "kv put tea lost --timeout 1s")
            do! runAll (ca.RunAsRoot home) [ $"{forceCommand} --without-witnesses --skip-sites standby,edge"; "kv put tea later" ]
            do! untilPrints "later" (fun () -> ca.RunAsRoot standby "kv get tea")
        })

let private forkedLeader =
    simulated "a leader site on a copy from before a change of witnesses is told the one command that makes it lead" (fun fleet ->
        task {
            let! eu, us, asia = startWithWitnesses fleet
            do! eu.Stop()
            let restore = eu.CopyDisk()
            do! eu.Start()
            do! runAll eu.Run [ "site witnesses --off --yes --timeout 30s"; "site witnesses eu,us,asia --yes" ]
            do! eu.Stop()
            restore ()
            do! eu.StartUnawareOf [ us; asia ]
            do! untilPrints "a witness has seen a newer promotion" (fun () -> eu.Run "status")
            let! refused = eu.Run forceCommand
            let skip = Text.RegularExpressions.Regex.Match(refused.Errors, @"--skip-sites \S+")
            Expect.isTrue skip.Success $"the advice: {refused}"
            do! runAll eu.Run [ $"{forceCommand} {skip}"; "kv put tea later" ]
            do! untilPrints "later" (fun () -> us.Run "kv get tea")
        })

let private forgottenCandidate =
    simulated "a site that was forgotten before the witnesses were named is not followed, and stops when it hears of them" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            let! asia = fleet.Follower(eu, named "asia")
            let! lab = fleet.Follower(eu, named "lab")
            do! waitForHealthy 4 eu
            do! lab.Stop()
            do! runAll eu.Run [ "site forget lab --force --yes"; "site witnesses eu,us,asia --yes"; "kv put tea confirmed --wait-for us" ]
            [ eu; us; asia ] |> List.iter _.Link.Close()
            do! lab.Start()
            do! lab.Run forceCommand |> succeeds
            [ eu; us; asia ] |> List.iter _.Reconnect()
            do! untilPrints "this site is out of date" (fun () -> lab.Run "kv put tea lost --timeout 1s")
            do! untilPrints "confirmed" (fun () -> us.Run "kv get tea --consistency global")
            do! eu.Run "kv put milk 1 --wait-for us,asia" |> succeeds
        })

let private stagedRelease =
    onlySimulated "a release does not move without the lease, and can be resumed at the site that is promoted" (fun fleet ->
        task {
            let! eu, us, asia = startWithWitnesses fleet
            let plan = fleet.Path "plan.yaml"

            IO.File.WriteAllText(
                plan,
                "thresholds: { min-readers: 0 }\nrings: [{ name: canary, sites: [asia], bake: 30s }, { name: world }]"
            )

            do! runAll eu.Run [ $"release init default --plan {plan}"; "kv put tea 4 -t default@draft"; "release start default --yes" ]
            do! untilPrints "4" (fun () -> asia.Run "kv get tea")
            do! cutOff eu [ us; asia ]
            do! sleep 60_000.
            do! eu.Run "release abort default --timeout 1s" |> expectFailure noLeaseMessage
            let! value = eu.Run "kv get tea" |> output
            Expect.equal value "3" "the value in the last ring"
            [ us; asia ] |> List.iter _.Reconnect()
            do! us.Run forceCommand |> succeeds
            do! fleet.WaitForLog "Interrupted"
            do! us.Run "release resume default" |> succeeds
            do! untilPrints "4" (fun () -> eu.Run "kv get tea")
        })

let private addedNode =
    onRealNodes "a node that is added to a witness becomes a voter, and a metric shows a lost lease" (fun fleet ->
        task {
            let! eu, us, asia = startWithWitnesses fleet
            let ports = Ports.Take()
            let members = $"1=127.0.0.1:{us.Ports.Raft},2=127.0.0.1:{ports.Raft}"
            let joining = [ "--raft.join=true"; "--raft.node-id"; "2"; "--raft.initial-members"; members ]
            let added = fleet.Node("follower", ports, named "us" @ joining @ [ "--replication.leader-address"; eu.ReplicationAddress ])
            do! us.Run $"node add 2=127.0.0.1:{ports.Raft}" |> succeeds
            do! added.Start()
            do! untilPrints "a change of witnesses" (fun () -> eu.Run "status")
            do! waitForHealthy 3 eu
            do! cutOff eu [ asia; added ]
            let! metrics = eu.Metrics()
            Expect.stringContains metrics "regatta_site_holds_writes 1" "the metrics"
            added.Reconnect()
            do! eu.Run "kv put tea 4" |> succeeds
        })

let private recovered =
    simulated "a recovered leader site takes over only with the other witnesses" (fun fleet ->
        task {
            let! eu, us, _ = startWithWitnesses fleet
            do! Task.WhenAll(eu.Stop() :> Task, us.Stop())
            do! eu.Recover()
            eu.Launch()
            do! untilPrints "the writes of site us" (fun () -> eu.Run "status")
            do! eu.Run $"{forceCommand} --old-leader-stopped --accept-loss" |> expectFailure "a majority of the witnesses ("
            do! us.Start()
            do! eu.WaitForReady()
            do! eu.Run "kv put tea 4" |> succeeds
        })

let private changedSet =
    onlySimulated "former witnesses cannot promote a site that has missed their replacement" (fun fleet ->
        task {
            let! eu, us, asia = startWithWitnesses fleet
            do! us.Stop()
            let! north = fleet.Follower(eu, named "north")
            let! south = fleet.Follower(eu, named "south")
            do! eu.Run "site witnesses eu,north,south --dry-run" |> succeeds
            // asia votes, but its catalogue keeps the former set.
            eu.Link.Close()
            do! runAll eu.Run [ "site witnesses eu,north,south --yes"; "site witnesses south,north,eu --yes" ]
            [ north; south ] |> List.iter _.Link.Close()
            do! us.Start()
            do! us.Run forceCommand |> expectFailure "cannot reach a majority of the witnesses"
            do! Task.WhenAll(us.Stop() :> Task, asia.Stop())
            north.Reconnect()
            do! runAll eu.Run [ "kv put tea 4"; "site witnesses --off --yes" ]
            do! north.Stop()
            do! eu.Stop()
            do! eu.Start()
            do! eu.Run "kv put tea 5" |> succeeds
        })

let private farClusters =
    onlySimulated "sites of three nodes keep the lease at a round trip of two seconds, while one node of each is down" (fun fleet ->
        task {
            let eu = fleet.LeaderSite(3, named "eu")
            let us, asia = fleet.FollowerSite(eu, 3, named "us"), fleet.FollowerSite(eu, 1, named "asia")
            do! Fleet.Start(eu @ us @ asia)
            do! waitForHealthy 3 eu.Head
            // This opens the connections. A new one would take three round trips, so its first vote would be nearly expired.
            do! runAll eu.Head.Run [ "site witnesses eu,us,asia --yes"; "site witnesses --off --yes" ]
            // The leases from that time run out.
            do! sleep 6000.
            us @ asia |> List.iter _.Link.Delay(TimeSpan.FromSeconds 1.)
            do! eu.Head.Run "site witnesses eu,us,asia --yes" |> succeeds
            do! Task.WhenAll(eu[2].Stop() :> Task, us[2].Stop(), asia.Head.Stop())
            do! sleep 30_000.
            Expect.isFalse (fleet.Log.Contains "Site lease expired") "the lease has expired"
            do! cutOff eu.Head [ us[1] ]
            us[1].Reconnect()
            do! asia.Head.Start()
            do! Task.WhenAll(eu[0].Stop() :> Task, eu[1].Stop())
            do! runAll us.Head.Run [ forceCommand; "kv put tea 4" ]
        })

let private mistakes =
    onlySimulated "witnesses are not named while a site that could be promoted is silent, nor by a mistaken command" (fun fleet ->
        task {
            let! eu, us, _ = startWithWitnesses fleet
            do! runAll eu.Run [ "site witnesses --off --yes"; "site witnesses --off --yes" ]
            let! lab = fleet.Follower(eu, named "lab")
            do! waitForHealthy 4 eu
            do! lab.Stop()
            do! us.Run "site witnesses eu,us,asia --yes" |> expectFailure "at the leader site"

            for sites, error in
                [ "eu,us", "three or five"
                  "eu,us,us", "three or five"
                  "eu,us,asia --off", "cannot be combined"
                  "eu,us,aisa", "no site 'aisa'"
                  "us,asia,lab", "leader site must be one"
                  "eu,us,lab", "nodes of site lab"
                  "eu,us,asia", "site lab does not answer" ] do
                do! eu.Run $"site witnesses {sites} --yes" |> expectFailure error

            do! lab.Start()
            eu.Link.Close()
            do! eu.Run "site witnesses eu,us,asia --yes" |> expectFailure "to learn of the witnesses"
            eu.Reconnect()
            do! eu.Run "site witnesses eu,us,asia --yes" |> succeeds
        })

let private rights =
    simulated "only sites that may be promoted vote, and no change of the rules takes the lease away" (fun fleet ->
        task {
            let! ca, home, standby, _ = threeSites fleet "edge" []
            let name = "site witnesses home,standby,edge --yes"
            do! ca.RunAsRoot home name |> expectFailure "needs the right 'promote'"
            do! runAll (ca.RunAsRoot home) [ "access grant edge * follow,promote"; name ]
            do! untilPrints "it is a witness" (fun () -> ca.RunAsRoot home "site forget edge --force --dry-run")
            do! ca.RunAsRoot home "access revoke home *" |> expectFailure "would make the leader site stop accepting writes"
            standby.Link.Close()
            do! untilPrints "witness standby" (fun () -> ca.RunAsRoot home "status")
            do! ca.RunAsRoot home "access grant edge * follow" |> expectFailure "would make the leader site stop accepting writes"
            standby.Reconnect()
            do! untilPrints "Healthy" (fun () -> ca.RunAsRoot home "status")
            do! ca.RunAsRoot home "access grant edge * follow" |> succeeds

            for line in [ "access grant standby * follow"; "site forget standby --force --dry-run"; "site forget standby --force --yes" ] do
                do! ca.RunAsRoot home line |> expectFailure "would make the leader site stop accepting writes"

            use stolen = ca.Dial("edge", home.Ports.Replication)

            let vote =
                Replication.Metadata.MetadataClient(stolen.Current.Invoker).VoteAsync(Replication.VoteRequest(), withTestTimeout ())

            do! expectStatus StatusCode.PermissionDenied "an edge's request for a vote" vote.ResponseAsync
            do! standby.Stop()
            do! untilPrints noLeaseMessage (fun () -> ca.RunAsRoot home "kv put tea 4 --timeout 1s")
        })

let private durablePromise =
    simulated "a promise survives a restart, and status shows how to get past one that no site has used" (fun fleet ->
        task {
            let! eu, us, _ = startWithWitnesses fleet

            let requestVote (request: Replication.VoteRequest) =
                task {
                    use channel = dial us.Ports.Replication None
                    let client = Replication.Metadata.MetadataClient channel.Current.Invoker
                    let! metadata = client.GetAsync(Replication.MetadataRequest(), withTestTimeout ())
                    return! client.VoteAsync(Replication.VoteRequest(request, HistoryId = metadata.HistoryId), withTestTimeout ())
                }

            let other = bytes "0123456789abcdef"
            let! oldSetResponse = requestVote (Replication.VoteRequest(Site = other, Set = Replication.WitnessSet()))
            Expect.stringContains oldSetResponse.Refusal "newer set" "a request with an old set"
            let epoch = Mvcc.SiteEpoch(Number = 2_000_000_000UL, Site = other, By = other)
            let promise = Replication.VoteRequest(Kind = Replication.VoteRequest.Types.Kind.Promise, Site = other, Epoch = epoch)
            promise.Set <- oldSetResponse.Voter.Set
            let! _ = requestVote promise
            do! us.Stop()
            do! us.Start()
            let! early = requestVote (Replication.VoteRequest(promise, Kind = Replication.VoteRequest.Types.Kind.Reserve, Epoch = null))
            Expect.equal early.Voter.Promised epoch "the promise"
            Expect.stringContains early.Refusal "earlier lease" "a grant right after the start"
            do! untilPrints "run `regatta site promote --force` here" (fun () -> eu.Run "status")
            do! eu.Run forceCommand |> succeeds
            do! waitForHealthy 3 eu
        })

let tests =
    [ withoutMajority
      livingLeader
      unawareLeader
      lateCommit
      confirmation
      overridden
      deadCandidate
      twoCandidates
      unleasedCandidate true
      unleasedCandidate false
      handover
      lostDisk
      ignorantCandidate
      ignorantLeader
      forkedLeader
      forgottenCandidate
      stagedRelease
      addedNode
      recovered
      changedSet
      farClusters
      mistakes
      rights
      durablePromise ]
    |> testList "witnesses"
    |> Tier.medium
