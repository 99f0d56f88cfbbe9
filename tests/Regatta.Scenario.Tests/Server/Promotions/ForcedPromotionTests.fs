/// R3 for `site promote --force`: it says what is lost, and loses nothing that another site has.
module Regatta.Scenario.Tests.ForcedPromotionTests

open Expecto
open Regatta.Protocol
open Regatta.Scenario.Tests.ArrivalTests
open Regatta.Testing
open Regatta.Testing.Sites

let private waitForReachable (node: Node) (site: string) =
    untilPrints $"site {site} answers" (fun () -> node.Run "site promote --force --dry-run --timeout 2s")

let private waitForValue (node: Node) (table: string) (key: string) (value: string) =
    untilPrints value (fun () -> node.Run $"kv get {key} --table {table} --timeout 2s")

let private isFollower (node: Node) =
    task {
        let! reply = V1Ext.Site.SiteClient(node.V1).FollowingAsync(V1Ext.FollowingRequest(), withTestTimeout ())
        return reply.IsFollower
    }

let private forcedRequest () = V1Ext.PromoteRequest(Force = true, OldLeaderStopped = true, AcceptLoss = true)

let private forceWithoutPlan (node: Node) = V1Ext.Site.SiteClient(node.V1).PromoteAsync(forcedRequest (), withTestTimeout ()).ResponseAsync

/// Returns the leader site, a follower site named "third", and a follower site to promote, which can reach that one.
let private startThreeSites (fleet: Fleet) =
    task {
        let! leader = fleet.Leader()
        let! third = fleet.Follower(leader, named "third")
        let! next = fleet.Follower leader
        do! waitForReachable next "third"
        return leader, third, next
    }

let private ahead =
    simulated "a forced promotion prints a plan, and loses no revision or table of a third site that is ahead" (fun fleet ->
        task {
            let! leader = fleet.Leader(named "lost")
            let! third = fleet.Follower(leader, named "third")
            let link = fleet.Link()
            link.ForwardTo(Some leader.Ports.Replication)
            let site = fleet.Site("follower", 3, [ "--replication.leader-address"; link.Address ])
            site |> List.iter _.Launch()
            let next = site.Head
            let! shared = leader.Put("key", "shared")
            do! next.WaitForRevision shared
            do! waitForReachable next "third"
            link.Close()

            let! last = leader.Put("key", "ahead")
            do! leader.Run "table create young" |> succeeds
            do! leader.Run "kv put key hatched --table young" |> succeeds
            // A restored table has no changelog from its beginning, so it needs a snapshot.
            do! leader.Run $"""backup create {fleet.Path "backups"} --tables default""" |> succeeds
            do! leader.Run $"""backup restore {fleet.Path "backups"} --tables default --as copy""" |> succeeds

            for table, value in [ "default", "ahead"; "young", "hatched"; "copy", "ahead" ] do
                do! waitForValue third table "key" value

            do! leader.Stop()

            let! plan = next.Run "site promote --force --dry-run" |> output
            Expect.stringContains plan "site lost: it does not answer" "who was asked"

            Expect.stringContains
                plan
                $"table default: this site has revision {shared}, and first fetches up to {last} from site third"
                plan

            let! without = next.Run "site promote --force --dry-run --skip-sites third" |> output
            Expect.isFalse (without.Contains "young") "the plan without the third site"
            let! unconfirmed = next.Run "site promote --force --old-leader-stopped --accept-loss"
            Expect.equal unconfirmed.Code 2 "no terminal and no --yes"

            // The third site stops answering between the plan and its execution.
            let! accepted = V1Ext.Site.SiteClient(next.V1).PlanPromotionAsync(V1Ext.PlanPromotionRequest(), withTestTimeout ())
            third.Link.Close()
            let request = forcedRequest ()
            request.Planned.AddRange accepted.Tables

            try
                let! _ = V1Ext.Site.SiteClient(next.V1).PromoteAsync(request, withTestTimeout ())
                failtest "promoted with less than the plan said"
            with :? Grpc.Core.RpcException as e ->
                Expect.stringContains e.Status.Detail "no reachable site has it now" "the refusal"

            third.Reconnect()
            let! follows = isFollower next
            Expect.isTrue follows "nothing has changed so far"
            do! waitForReachable next "third"

            let! promoted = next.Run "site promote --force --yes -o simple" |> output
            Expect.stringContains promoted $"default\t{last}\t{last}" "what it had before its epoch"
            let! after = next.Put("after", "v")
            do! third.WaitForRevision after

            for node in third :: site do
                for table, value in [ "default", "ahead"; "young", "hatched"; "copy", "ahead" ] do
                    do! waitForValue node table "key" value

            let! surplus = third.Run "site surplus -o simple" |> output
            Expect.equal surplus "" "the third site has given up nothing"
        })

let private lateTable =
    onlySimulated "a forced promotion is aborted if a new table arrives after its catch-up, and works when repeated" (fun fleet ->
        task {
            let! leader = fleet.Leader(named "former")
            let! third = fleet.Follower(leader, named "third")
            let! next = fleet.Follower leader
            do! waitForReachable next "third"
            // A registration that came later would be delayed instead of the table.
            do! leader.Run "status --wait 30s" |> succeeds

            // The new table is in the site's log, but is committed only after the catch-up.
            next.DelayCommits("catalogue", System.TimeSpan.FromSeconds 4.0)
            do! leader.Run "table create late" |> succeeds
            do! leader.Run "kv put key value --table late" |> succeeds
            do! waitForValue third "late" "key" "value"
            leader.Link.Close()

            let! aborted = next.Run "site promote --force --yes --skip-sites third,former"
            Expect.stringContains aborted.Errors "table 'late' was created, replaced or deleted during the promotion" "the first attempt"
            do! next.Run "site promote --force --yes" |> succeeds
            do! waitForValue next "late" "key" "value"
        })

let private acrossResets =
    onRealNodes "a forced promotion fetches a large value although no connection lasts for all of it" (fun fleet ->
        task {
            let! leader, third, next = startThreeSites fleet
            do! next.Stop()
            let value = Noise.text 1 1_000_000
            let! revision = leader.Put("large", value)
            do! third.WaitForRevision revision
            do! leader.Stop()
            third.Link.Relay.CutAfter(Some(fun () -> 200_000))
            do! next.Start()
            do! next.Run "site promote --force --yes" |> succeeds
            let! read = next.Run "kv get large" |> output
            Expect.isTrue (read = value) "the value is intact"
        })

let private missing =
    onRealNodes "a forced promotion is refused while a table is missing, unless another site has it or it is given up by name" (fun fleet ->
        task {
            let! leader = fleet.Leader smallMessages
            let! third = fleet.Follower(leader, named "third")
            let! next = fleet.Follower leader
            do! waitForReachable next "third"
            do! next.Stop()

            let fill (table: string) =
                task {
                    do! leader.Run $"table create {table}" |> succeeds

                    for key, value in [ "early", "v"; "large", largeValue (); "last", "whole" ] do
                        let put = V1.PutRequest(Table = bytes table, Key = bytes key, Value = bytes value)
                        let! _ = V1.KV.KVClient(leader.V1).PutAsync(put, withTestTimeout ())
                        ()
                }

            do! fill "copied"
            do! waitForValue third "copied" "last" "whole"
            do! third.Stop()
            do! fill "lost"
            blockLargeFrames leader
            next.Launch()
            do! untilPrints "has not been replicated" (fun () -> next.Run "kv get last --table lost --timeout 2s")
            do! leader.Stop()

            let isRefused (options: string) (lacking: string) =
                task {
                    let! outcome = next.Run $"site promote --force --yes {options}"
                    Expect.equal outcome.Code 1 outcome.Errors
                    Expect.stringContains outcome.Errors $"--give-up-tables {lacking}" "the way out"
                }

            do! isRefused "--give-up-tables lost" "copied,lost"

            try
                let! _ = V1Ext.Site.SiteClient(next.V1).PromoteAsync(forcedRequest (), withTestTimeout ())
                failtest "promoted through the API without its tables"
            with :? Grpc.Core.RpcException as e ->
                Expect.stringContains e.Status.Detail "would lose table 'copied'" "the node checks, too"

            do! third.Start()
            do! waitForReachable next "third"
            do! isRefused "" "lost"
            do! next.Run "site promote --force --yes --give-up-tables lost" |> succeeds
            let! copied = next.Run "kv get last --table copied" |> output
            Expect.equal copied "whole" "the table of the third site"
            do! untilPrints "not found" (fun () -> next.Run "kv get early --table lost --timeout 2s")

            // The only whole copy of the table is not deleted.
            do! leader.Start()
            do! untilPrints "whole" (fun () -> leader.Run "site surplus --table lost --timeout 2s")
        })

let private replaced =
    onRealNodes "a standby that still fetches a restored table leads with the old one, even if it may give the table up" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! _ = leader.Put("large", largeValue ())
            do! leader.Run $"""backup create {fleet.Path "backups"}""" |> succeeds
            let! _ = leader.Put("key", "the-last-copy")
            let! next = fleet.Follower leader
            blockLargeFrames leader
            do! leader.Run $"""backup restore {fleet.Path "backups"} --replace --yes""" |> succeeds
            let read = $"""kv get large --keys-only --session {fleet.Path "session"}"""
            do! leader.Run read |> succeeds
            do! untilPrints "has not been replicated" (fun () -> next.Run $"{read} --timeout 2s")
            do! leader.Stop()
            do! next.Run "site promote --force --yes --give-up-tables default" |> succeeds
            do! waitForValue next "default" "key" "the-last-copy"
            let! revision = next.Put("key", "later")
            do! leader.Start()
            do! leader.WaitForRevision revision
            do! waitForValue leader "default" "key" "later"
        })

let private deposed =
    simulated "a deposed leader site does not give up its catalogue for that of a third site" (fun fleet ->
        task {
            let! leader, third, next = startThreeSites fleet
            leader.Link.Close()
            do! leader.Run "table create own" |> succeeds
            do! leader.Stop()
            do! next.Run "site promote --force --yes" |> succeeds
            do! next.Run "table create later" |> succeeds
            do! next.Run "kv put key whole --table later" |> succeeds
            do! waitForValue third "later" "key" "whole"
            do! next.Stop()

            leader.Launch()
            do! untilPrints "promote third instead" (fun () -> leader.Run "site promote --force --dry-run --timeout 2s")
            let! refused = fullStatusOf (forceWithoutPlan leader)
            Expect.stringContains refused.Detail "promote third instead" "the refusal"
            do! leader.Run "site promote --force --yes --skip-sites third" |> succeeds
            do! untilPrints "own" (fun () -> third.Run "table list --timeout 2s")
        })

let private moved =
    onRealNodes "sites find a promoted site at a new address" (fun fleet ->
        task {
            let! first = fleet.Leader()
            let! next = fleet.Follower first
            do! next.Run "site promote" |> succeeds
            let! _ = first.Put("key", "forwarded")
            do! next.Stop()
            let elsewhere = fleet.Site("follower", 1, [ "--replication.leader-address"; first.ReplicationAddress ]).Head
            System.IO.Directory.Move(next.Data, elsewhere.Data)
            do! elsewhere.Start()
            let! revision = elsewhere.Put("key", "moved")
            do! first.WaitForRevision revision
        })

let private missed =
    simulated "a forced promotion is not undone by promotions that the site has missed" (fun fleet ->
        task {
            let! first = fleet.Leader()
            let! second = fleet.Follower(first, named "second")
            let! absent = fleet.Follower first
            do! waitForReachable absent "second"
            do! absent.Stop()
            do! second.Run "site promote" |> succeeds
            do! first.Run "site promote --force --yes" |> succeeds
            let forced = stopwatch ()
            do! until "the clock has advanced" (fun () -> task { return forced().TotalSeconds > 1. })
            do! first.Stop()
            do! second.Stop()
            do! absent.Start()
            do! runAll absent.Run [ "site promote --force --yes"; "kv put key forced" ]

            for node in [ second; first ] do
                do! node.Start()
                do! waitForValue node "default" "key" "forced"
        })

let private living =
    simulated "a leader site that answers has stopped leading when a forced promotion returns" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! next = fleet.Follower leader
            let! outcome = next.Run "site promote --force --yes"
            Expect.equal (outcome.Code, outcome.Errors.Contains "has not confirmed") (0, false) outcome.Errors
            let! follows = isFollower leader
            Expect.isTrue follows "the former leader site follows"
        })

let private thirdSite =
    simulated "a third site accepts a write as soon as a forced promotion returns" (fun fleet ->
        task {
            let! leader, third, next = startThreeSites fleet
            do! leader.Stop()
            do! untilPrints "nothing was written" (fun () -> third.Run "kv put key early --timeout 2s")
            let! _ = forceWithoutPlan next
            let! revision = third.Put("key", "value")
            do! next.WaitForRevision revision
        })

let private silentThirdSite =
    onlySimulated "a forced promotion succeeds without a warning if a third site falls silent after it has answered" (fun fleet ->
        task {
            let! leader, third, next = startThreeSites fleet
            do! leader.Stop()
            next.DelayCommits("catalogue", System.TimeSpan.FromSeconds 2.)
            let promoting = forceWithoutPlan next
            do! fleet.WaitForLog "Forced promotion copies no data"
            third.Freeze()
            let! promoted = promoting
            Expect.isEmpty promoted.UnconfirmedAddresses "the nodes that might still accept writes"
            third.Unfreeze()
        })

let private unconfirmed =
    onlySimulated "a forced promotion names a leader site that has answered, but not confirmed it" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! next = fleet.Follower leader
            leader.Link.Delay(System.TimeSpan.FromMilliseconds 100.)
            let promoting = next.Run "site promote --force --yes"
            do! fleet.StopAt("of the catalogue", leader, fun () -> promoting)
            let! outcome = promoting
            Expect.stringContains outcome.Errors $"{leader.ReplicationAddress} has not confirmed" "the warning"
            let! repeated = next.Run "site promote --force --yes"
            Expect.stringContains repeated.Errors $"{leader.ReplicationAddress} has not confirmed" "the warning of a second run"
            do! leader.Start()
            let! last = next.Run "site promote --force --yes"
            Expect.isFalse (last.Errors.Contains "has not confirmed") last.Errors
        })

let private unfinished =
    onlySimulated "a site that has not handed over all tables can be neither forgotten nor limited" (fun fleet ->
        task {
            let! other = fleet.Leader()
            let! token = other.Run "access token create root" |> output
            let backups = fleet.Path "backups"

            for line in [ "access grant root * admin"; "limit set site-tables former other --yes"; $"backup create {backups}" ] do
                do! other.Run $"{line} --token={token}" |> succeeds

            let! leader = fleet.Leader(named "former")
            let! next = fleet.Follower(leader, named "next")
            leader.DelayCommits("default", System.TimeSpan.FromSeconds 4.)
            let promoting = next.Run "site promote"
            do! fleet.WaitForLog "Leader after CatalogueEpochReplicated"
            let commands = [ "limit set site-tables former other --yes"; "site forget former --force --yes" ]

            for command in $"backup restore {backups} --tables default --as copy --token={token}" :: commands do
                let! refused = next.Run command
                Expect.stringContains refused.Errors "its last writes (for example, to table 'default')" command

            do! succeeds promoting
            do! runAll next.Run commands
        })

let private limited =
    onlySimulated "a site that is limited to some tables during its catch-up is not promoted" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! leader.Run "table create erased" |> succeeds
            let! next = fleet.Follower(leader, named "next")
            next.DelayCommits("default", System.TimeSpan.FromSeconds 2.)
            let! _ = leader.Put("key", "value")
            let promoting = forceWithoutPlan next
            do! fleet.WaitForLog "Table default catches up"
            do! leader.Run "limit set site-tables next default --yes" |> succeeds
            let! status = fullStatusOf promoting
            Expect.stringContains status.Detail "a leader site needs all tables" "the error"
            do! leader.Run "kv put key 1 -t erased" |> succeeds
        })

let private sameName =
    onlySimulated "the plan names a leader site that does not answer, although another site of its name does" (fun fleet ->
        task {
            let! former = fleet.Leader(named "eu")
            let! leader = fleet.Follower(former, named "eu")
            let! third = fleet.Follower(former, named "us")
            do! runAll leader.Run [ "site promote --force --yes"; "kv put key 1 --wait-for us" ]
            do! leader.Stop()
            do! untilPrints "site eu: it does not answer" (fun () -> third.Run "site promote --force --dry-run --timeout 2s")
        })

let private slowed =
    onlySimulated "a forced promotion fetches the writes of a site whose link has just become slow" (fun fleet ->
        task {
            let! leader, third, next = startThreeSites fleet
            do! sleep 30_000.
            next.Freeze()
            do! leader.Run "kv put key newer --wait-for third" |> succeeds
            third.Link.ResetConnections()
            third.Link.Delay(System.TimeSpan.FromMilliseconds 950.)
            do! leader.Stop()
            next.Unfreeze()
            let! promotion = next.Run "site promote --force --yes"
            Expect.stringContains promotion.Errors "site third answers" "the plan"
            do! waitForValue next "default" "key" "newer"
        })

let private resetWhileAsked (connection: string, isOpen: bool) =
    onlySimulated $"a forced promotion asks a site again if {connection} is reset, and fetches its writes" (fun fleet ->
        task {
            let! leader, third, next = startThreeSites fleet
            do! next.Stop()
            do! leader.Run "kv put key newer --wait-for third" |> succeeds
            do! leader.Stop()
            do! next.Start()

            if isOpen then do! waitForReachable next "third"

            // The answer needs at least 800 ms, so the reset comes first.
            third.Link.Delay(System.TimeSpan.FromMilliseconds 400.)
            let promoting = forceWithoutPlan next
            do! sleep 600.
            third.Link.ResetConnections()
            let! _ = promoting
            let! read = next.Run "kv get key"
            Expect.equal (read.Code, read.Output.Trim()) (0, "newer") "the write that only the third site had"
        })

/// Longer than a promotion takes, and shorter than a call waits for its Raft group.
let private stall = System.TimeSpan.FromSeconds 4.

let private waitingWrite =
    onlySimulated "a write that waits at the leader site during a forced promotion goes to the new leader site" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! next = fleet.Follower leader
            // A grant waits until an empty table has its first revision.
            leader.DelayCommits("default", stall)
            let granting = leader.Run "lease grant 1h"
            let! _ = forceWithoutPlan next
            Expect.isFalse granting.IsCompleted "the grant has ended before the promotion"
            let! granted = granting
            let lease = System.Text.RegularExpressions.Regex.Match(granted.Output, "[0-9a-f]{8,16}").Value
            do! next.Run $"kv put key value --lease {lease}" |> succeeds
        })

let private waitingRevert =
    onlySimulated "a revert that waits at the leader site during a forced promotion is refused" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! next = fleet.Follower leader
            do! runAll leader.Run [ "kv put key first"; "kv put key second" ]
            do! waitForValue next "default" "key" "second"
            leader.BlockBarriers("default", stall)
            let past = V1Ext.PastState(Table = Google.Protobuf.ByteString.CopyFromUtf8 "default", Revision = 1UL)
            let reverting = V1Ext.History.HistoryClient(leader.V1).RevertAsync(past, withTestTimeout ()).ResponseAsync
            let! _ = forceWithoutPlan next
            Expect.isFalse reverting.IsCompleted "the revert has ended before the promotion"
            do! reverting |> expectStatus Grpc.Core.StatusCode.Unavailable "the revert"
        })

let private lossWindow =
    onlySimulated "the loss window in a plan includes the time that the plan has waited for a silent site" (fun fleet ->
        task {
            let! leader = fleet.Leader(named "lost")
            let! third = fleet.Follower(leader, named "third")
            let! next = fleet.Follower leader
            let! revision = leader.Put("key", "value")

            for follower in [ third; next ] do
                do! follower.WaitForRevision revision

            do! waitForReachable next "third"
            // A site knows its staleness only after the leader site has confirmed a revision.
            do! next.Run "kv get key --max-staleness 5s" |> succeeds
            leader.Freeze()
            let frozenAt = now ()
            let! plan = V1Ext.Site.SiteClient(next.V1).PlanPromotionAsync(V1Ext.PlanPromotionRequest(), withTestTimeout ())
            let silence = (now () - frozenAt).TotalMilliseconds
            leader.Unfreeze()
            let table = plan.Tables |> Seq.find (fun table -> table.Name = "default")
            Expect.isGreaterThan silence 2_000. "the milliseconds that the plan has waited"
            // The reply takes a moment to arrive.
            Expect.isGreaterThan (float table.StalenessMs) (silence - 500.) "the loss window in milliseconds"
        })

let tests =
    testList
        "forced promotion"
        ([ missed; living; unconfirmed; unfinished; lateTable; limited; sameName; slowed; waitingWrite; waitingRevert ]
         @ [ thirdSite; silentThirdSite; lossWindow ]
         @ List.map resetWhileAsked [ "a new connection", false; "an open connection", true ]
         @ List.map Tier.medium [ ahead; acrossResets; missing; replaced; deposed; moved ])
