/// A leader site holds writes once a trusted follower site is ahead of it, and the two commands that end the hold.
module Regatta.Scenario.Tests.NewerDataTests

open System
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Scenario.Tests.EdgeTrustTests
open Regatta.Testing
open Regatta.Testing.Sites

let private withoutAddress = [ "--replication.enabled=false" ]
let private impatient = [ "--replication.start-wait"; "100ms" ]

let private stopAll (nodes: Node list) =
    task {
        for node in nodes do
            do! node.Stop()
    }

let private startAll (nodes: Node list) (options: string list) =
    task {
        nodes |> List.iter (fun node -> node.Launch options)

        for node in nodes do
            do! node.WaitForReady()
    }

let private twoSites (fleet: Fleet) (nodes: int) (leaderOptions: string list) (followerOptions: string list) =
    task {
        let eu = fleet.LeaderSite(nodes, named "eu" @ leaderOptions)
        do! Fleet.Start eu
        let! us = fleet.Follower(eu.Head, named "us" @ followerOptions)
        do! untilPrints "Healthy: 2 sites" (fun () -> eu.Head.Run "status")
        return eu, us
    }

/// Stops both sites, and takes the volumes of eu back to before these commands and three writes. Returns the last write's revision.
let private rollBack (eu: Node list) (us: Node) (lines: string list) =
    task {
        do! eu.Head.Run "kv put key old --wait-for us" |> succeeds
        do! stopAll eu
        let restore = eu.Head.ImageDisk()
        do! Fleet.Start eu
        do! runAll eu.Head.Run (lines @ [ "kv put key 1"; "kv put key 2" ])
        let! lost = eu.Head.Put("key", "newer")
        do! us.WaitForRevision lost
        do! stopAll (us :: eu)
        restore ()
        return lost
    }

let private expectHold (nodes: Node list) =
    task {
        for node in nodes do
            for line in [ "kv put key refused"; "kv get key --consistency global" ] do
                let! refused = node.Run $"{line} --timeout 2s"
                Expect.stringContains refused.Errors "site us has newer data" line
    }

/// Returns the command that `regatta status` gives for a choice: "keep" or "discard".
let private advised (node: Node) (choice: string) =
    task {
        do! untilPrints "site us has newer data" (fun () -> node.Run "status")
        let! status = node.Run "status -o json"
        let text = Regex.Unescape status.Output
        let found = Regex.Match(text, $"To {choice} [^`]*`regatta ([^`]+)` at the leader site")
        Expect.isTrue found.Success text
        Expect.stringContains text "To keep the newer data, run this without --dry-run" "the advice"
        Expect.isFalse (text.Contains "promote this site to keep") $"conflicting advice: {text}"
        return $"{found.Groups[1].Value} --yes"
    }

let private runAsTyped (node: Node) (line: string) = regattaAsTyped $"{line} --endpoints {node.Endpoint}"

let private expectAgreement (nodes: Node list) (value: string) (lost: int64) =
    task {
        for node in nodes do
            do! eventually $"the key is {value}" (fun read -> read.Output.Trim() = value) (fun () -> node.Run "kv get key")
            let! next = node.Put("next", "1")
            Expect.isGreaterThan next lost "the next revision"
    }

let private atStart (choice: string, value: string) =
    onlySimulated $"a starting leader site waits for a site without an address, and holds until the command to {choice}" (fun fleet ->
        task {
            let! eu, us = twoSites fleet 1 [] withoutAddress
            let! lost = rollBack eu us []
            eu.Head.Launch()
            do! untilPrints "asking us" (fun () -> eu.Head.Run "kv put key refused --timeout 1s")
            do! us.Start()
            let! command = advised eu.Head choice
            do! expectHold eu
            do! runAsTyped eu.Head command |> succeeds
            do! expectAgreement (us :: eu) value lost
        })

/// The leader site has accepted a write before us returns.
let private afterFork (nodes: int) (leaderOptions: string list) (followerOptions: string list) (keeps: bool) (fleet: Fleet) =
    task {
        let! eu, us = twoSites fleet nodes leaderOptions followerOptions
        let random = Random 1
        let! lost = rollBack eu us [ for key in 1..8 -> $"kv put noise{key} {random.GetHexString 60_000}" ]
        do! startAll eu impatient
        do! eu.Head.Run "kv put key forked" |> succeeds
        do! us.Start()
        let! command = advised eu.Head (if keeps then "keep" else "discard")
        do! expectHold eu

        // The calls of us arrive at the first node.
        let last = List.last eu
        do! runAsTyped last command |> succeeds
        do! expectAgreement (us :: eu) (if keeps then "newer" else "forked") lost
        do! untilPrints (if keeps then "forked" else "newer") (fun () -> (if keeps then last else us).Run "site surplus")
    }

let private forks =
    [ for kind, options in [ "with", []; "without", withoutAddress ] do
          for keeps in [ true; false ] do
              let verb = if keeps then "keeps" else "discards"
              onlySimulated $"a leader site that has forked {verb} the data of a site {kind} an address" (afterFork 3 [] options keeps)

      let smallRequests = [ "--limits.max-request-bytes"; "256KiB"; "--limits.max-value-bytes"; "64KiB" ]

      onRealNodes
          "a leader site that has forked fetches files above its request limit from a site without an address"
          (afterFork 1 smallRequests withoutAddress true) ]

let private restarts =
    onlySimulated "the hold survives restarts while the site is silent, and reaches a node that was down" (fun fleet ->
        task {
            let! eu, us = twoSites fleet 3 [] withoutAddress
            let! lost = rollBack eu us []
            do! startAll eu impatient
            do! eu[2].Stop()
            do! us.Start()
            let! keep = advised eu.Head "keep"
            do! stopAll [ us; eu[0]; eu[1] ]

            // The node that has received the report stays down.
            eu.Tail |> List.iter (fun node -> node.Launch impatient)
            do! untilPrints "site us has newer data" (fun () -> eu[2].Run "kv put key refused --timeout 1s")
            do! expectHold eu.Tail
            do! runAsTyped eu[2] keep |> Inviting.expectFailure "site us (it has newer data, but cannot be reached now)"
            let! discard = advised eu[2] "discard"
            do! runAsTyped eu[2] discard |> succeeds
            do! Fleet.Start [ eu.Head; us ]
            do! expectAgreement (us :: eu) "old" lost
        })

let private movedCalls (moment: string, virtualMilliseconds: float) =
    onlySimulated $"a leader site fetches from a site without an address whose calls move to another node {moment}" (fun fleet ->
        task {
            let! eu, us = twoSites fleet 3 [] withoutAddress
            let! lost = rollBack eu us []
            do! startAll eu impatient
            do! us.Start()
            let! keep = advised eu.Head "keep"
            do! sleep virtualMilliseconds

            // As a load balancer may do.
            eu.Head.Link.ForwardTo(Some eu[1].Ports.Replication)
            eu.Head.Link.ResetConnections()
            do! runAsTyped eu.Head keep |> succeeds
            do! expectAgreement (us :: eu) "newer" lost
        })

let private unknownSite (choice: string, value: string) =
    onlySimulated $"a site that the old disks do not know holds writes, until the command to {choice}" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! _ = eu.Put("key", "old")
            do! eu.Stop()
            let restore = eu.ImageDisk()
            do! eu.Start()
            let! us = fleet.Follower(eu, named "us" @ withoutAddress)
            do! runAll eu.Run [ "table create later"; "kv put key kept -t later --wait-for us" ]
            let! lost = eu.Put("key", "newer")
            do! us.WaitForRevision lost
            do! eu.Stop()
            restore ()
            eu.Launch()
            let! command = advised eu choice
            do! runAsTyped eu command |> succeeds
            do! expectAgreement [ eu; us ] value lost
            let! later = eu.Run "kv get key -t later"
            Expect.equal (later.Output.Contains "kept") (choice = "keep") $"the lost table: {later}"
        })

let private forkedCatalogue =
    onlySimulated "a leader site that has changed its catalogue on old disks keeps that of the site that is ahead" (fun fleet ->
        task {
            let! eu, us = twoSites fleet 1 [] withoutAddress
            let! lost = rollBack eu us [ "table create a"; "table create b"; "kv put key kept -t b --wait-for us" ]
            do! startAll eu impatient
            do! eu.Head.Run "access token create forked" |> succeeds
            do! us.Start()
            let! keep = advised eu.Head "keep"
            do! runAsTyped eu.Head keep |> succeeds
            do! expectAgreement (us :: eu) "newer" lost
            do! untilPrints "kept" (fun () -> eu.Head.Run "kv get key -t b")
            do! untilPrints "catalogue" (fun () -> eu.Head.Run "site surplus")
        })

let private reusedId =
    onlySimulated "if both sites have given one id to different tables, the refusal has the command that keeps the data" (fun fleet ->
        task {
            let! eu, us = twoSites fleet 1 [] []
            let! _ = rollBack eu us [ "table create lost"; "table create more"; "kv put key kept -t lost --wait-for us" ]
            do! startAll eu impatient
            do! runAll eu.Head.Run [ "table create other"; "kv put key secret -t other" ]
            do! us.Start()
            let! keep = advised eu.Head "keep"
            let command = "site promote --force --old-leader-stopped --skip-sites"
            do! runAsTyped eu.Head keep |> Inviting.expectFailure $"`regatta {command} '*'` at site us"
            do! runAsTyped us $"{command} * --yes" |> succeeds
            do! untilPrints "kept" (fun () -> eu.Head.Run "kv get key -t lost")
        })

/// Returns the report of a node with an address, as it would send it.
let private reportOf (port: CallInvoker) =
    task {
        let metadata = Replication.Metadata.MetadataClient port
        let! tables = metadata.GetAsync(Replication.MetadataRequest(), withTestTimeout ())
        let! inventory = metadata.InventoryAsync(Replication.InventoryRequest(HistoryId = tables.HistoryId), withTestTimeout ())
        return Replication.NewerDataReport(HistoryId = tables.HistoryId, Inventory = inventory)
    }

let private send (port: CallInvoker) (report: Replication.NewerDataReport) =
    Replication.Metadata.MetadataClient(port).ReportNewerDataAsync(report, withTestTimeout ()).ResponseAsync

let private laggingNode =
    onlySimulated "a node that lags behind its healthy leader site holds no writes for a site that is ahead of it" (fun fleet ->
        task {
            let! eu, us = twoSites fleet 3 [] []
            eu[2].Isolate()
            do! eu.Head.Run "kv put key newer --wait-for us" |> succeeds
            use follower = dial us.Ports.Replication None
            use lagging = dial eu[2].Ports.Replication None
            let! report = reportOf follower.Current.Invoker
            do! send lagging.Current.Invoker report |> expectStatus StatusCode.Unavailable "the report while the node is cut off"

            let receipt = send lagging.Current.Invoker report
            do! sleep 1000.
            eu[2].Simulated.IsIsolated <- false
            let! answer = receipt
            Expect.isFalse answer.Holds "the answer once the node has caught up"

            for node in eu do
                do! node.Run "kv put key accepted" |> succeeds
        })

let private untrusted =
    onlySimulated "only a site with the right 'promote' can report newer data" (fun fleet ->
        task {
            let! ca, home, standby, _ = threeSites fleet "edge" []
            use source = ca.Dial("home", standby.Ports.Replication)
            let! report = reportOf source.Current.Invoker
            report.Inventory.Catalogue.Revision <- report.Inventory.Catalogue.Revision + 100UL

            use edge = ca.Dial("edge", home.Ports.Replication)
            do! send edge.Current.Invoker report |> expectStatus StatusCode.PermissionDenied "the report of the edge site"
            do! ca.RunAsRoot home "kv put tea 4" |> succeeds

            use trusted = ca.Dial("standby", home.Ports.Replication)
            let! receipt = send trusted.Current.Invoker report
            Expect.isTrue receipt.Holds "the same report of the standby site"
        })

let private healthyStart (nodes: int) =
    onlySimulated $"a healthy leader site of {nodes} nodes starts once its sites without an address have called" (fun fleet ->
        task {
            let! eu, us = twoSites fleet nodes [] withoutAddress
            let! relay = fleet.Follower(List.last eu, named "relay")
            let! _ = fleet.Follower(List.last eu, named "asia" @ withoutAddress)
            let! _ = fleet.Follower(relay, named "shop" @ withoutAddress)
            do! untilPrints "Healthy: 5 sites" (fun () -> eu.Head.Run "status")
            let! before = eu.Head.Put("key", "1")
            do! stopAll eu
            let elapsed = stopwatch ()
            do! startAll eu [ "--replication.start-wait"; "10m" ]
            Expect.isLessThan (elapsed ()) (TimeSpan.FromSeconds 8.) "the time until the site is ready"
            let! after = us.Put("key", "2")
            Expect.equal after (before + 1L) "the next revision"
        })

let tests =
    [ for choice in [ "keep", "newer"; "discard", "old" ] do
          atStart choice
          unknownSite choice
      yield! forks
      restarts
      movedCalls ("at once", 0.)
      movedCalls ("later", 3000.)
      forkedCatalogue
      reusedId
      laggingNode
      untrusted
      healthyStart 1
      healthyStart 3 ]
    |> List.map Tier.medium
    |> testList "a site with newer data"
