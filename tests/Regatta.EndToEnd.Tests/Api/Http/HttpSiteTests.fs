/// The HTTP API with follower sites, access rules, restores and stopping nodes.
module Regatta.EndToEnd.Tests.HttpSiteTests

open System.IO
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites
open Regatta.EndToEnd.Tests.Http

let private regatta (node: Node) (line: string) = await (output (node.Run line))
let private tableAt (node: Node) = Table(node.Ports, Launch.table)
let private terminate (node: Node) = Expect.equal (await (node.Process.Terminate Commands.testTimeout)) 0 "the exit code"

let private follower =
    testCase "a follower site accepts ETags, event ids and sessions of the leader site, and reads on after it has stopped" (fun () ->
        use fleet = Fleet.Real OwnProcesses
        let leaderSite = await (fleet.Leader longDeadlineOptions)
        let followerSite = await (fleet.Follower(leaderSite, longDeadlineOptions))
        let leader, follower = tableAt leaderSite, tableAt followerSite
        use stream = leader.Watch "key=k"
        let put = leader.Put("k", "1")
        let read = follower.With("regatta-session", put.Header "regatta-session").Get "k"
        Expect.equal (read.Text, read.ETag) ("1", put.ETag) "the session's write"
        Expect.isNotEmpty (read.Header "regatta-session") "the session continues"
        Expect.isNotEmpty (follower.Get("k?consistency=global").Header "regatta-staleness-ms") "the staleness"
        use resumed = follower.With("Last-Event-ID", stream.NextChange().Id).Watch "key=k"
        follower.With("If-Match", put.ETag).Put("k?ttl=1h", "2") |> expectStatus 200
        follower.With("If-Match", put.ETag).Put("k", "3") |> expectStatus 412
        follower.With("If-None-Match", "*").Put("k", "3") |> expectStatus 412
        follower.Put("k", Array.zeroCreate<byte>(3 <<< 20)) |> expectStatus 413
        Expect.equal (resumed.NextChange().Id) (stream.NextChange().Id) "both sites send the same event"

        let waiting = leader.StartWaitingGet "/missing?wait=10m"
        terminate leaderSite
        await waiting |> expectProblem 503 "unavailable"
        Expect.equal (string (stream.NextChange()).Data?code) "unavailable" "the stream ends with the reason"
        Expect.equal (follower.Get "k").Text "2" "a local read"
        let shortTimeoutTable = follower.With("connect-timeout-ms", "300")

        for refused in
            [ shortTimeoutTable.Get "k?consistency=global"
              shortTimeoutTable.Get "k?max_staleness=1ms"
              shortTimeoutTable.Get "k?min_revision=99"
              shortTimeoutTable.Delete "k" ] do
            Expect.contains [ 503; 504 ] refused.Status refused.Text)

let private access =
    testCase "access rules and the audit log apply, and a revocation ends streams and waiting reads" (fun () ->
        use fleet = Fleet.Real OwnProcesses
        let node = await (fleet.Leader(longDeadlineOptions @ [ "--audit.file"; fleet.Path "audit"; "--audit.writes=true" ]))
        let root = regatta node "access token create root"
        let asRoot (line: string) = regatta node $"{line} --token {root}"
        asRoot "access grant root * admin" |> ignore
        asRoot "access grant alice default read,write --prefix a/" |> ignore
        let alice = (tableAt node).With("Authorization", "Bearer " + asRoot "access token create alice")
        let anonymous = (tableAt node).Get "a/k"
        expectProblem 401 "unauthenticated" anonymous
        Expect.equal (anonymous.Header "www-authenticate") "Bearer" "the challenge"

        [ alice.Get "b"
          alice.Put("b", "v")
          alice.With("If-Match", "\"x\"").Delete "b"
          alice.List ""
          alice.Watch "prefix=a" ]
        |> List.iter (expectProblem 403 "permission_denied")

        use stream = alice.Watch "prefix=a/"
        List.iter (expectStatus 200) [ alice.Put("a/k", "v"); alice.List "prefix=a/" ]
        alice.With("If-Match", "\"x\"").Put("a/k", "w") |> expectStatus 412
        Expect.stringContains (stream.NextChange().Id) "--" "the id has no chain hash, which would depend on forbidden keys"
        let waiting = alice.StartWaitingGet "/a/missing?wait=10m"
        asRoot "access revoke alice default --prefix a/" |> ignore
        await waiting |> expectStatus 403
        Expect.equal (string (stream.NextChange()).Data?code) "permission_denied" "the stream ends"
        terminate node

        for result in [ "OK"; "PermissionDenied"; "FailedPrecondition" ] do
            Expect.isMatch (File.ReadAllText(fleet.Path "audit")) $"alice.*HTTP.PutKey.*default.*{result}" "the audit log")

let private history =
    testCase "after a compaction or a restore an event id gets 410, and only ETags of restored values match" (fun () ->
        use fleet = Fleet.Real InProcess
        let backups = fleet.Path "backups"
        let node = await (fleet.Leader(longDeadlineOptions @ [ "--changelog.max-count"; "1" ]))
        let table = tableAt node
        let listing = table.List "prefix=idle/"
        let first = listing.EventId
        let retained = List.last [ for value in 1..4 -> table.Put("k", string value).ETag ]
        regatta node $"backup create {backups}" |> ignore
        use grpc = table.Grpc()
        until "the changelog is compacted" (fun () -> (await (grpc.Status())).Tables[table.Name].OldestRevision > 1UL)
        table.Watch $"after={first}" |> expectProblem 410 "history_gone"
        table.With("If-None-Match", listing.ETag).List "prefix=idle/" |> expectStatus 200
        let lostETag = table.Put("k", "lost").ETag
        let last = table.List("").EventId
        regatta node $"backup restore {backups} --replace --yes" |> ignore
        table.With("If-Match", retained).Put("k", "lost") |> expectStatus 200
        table.With("If-Match", lostETag).Put("k", "x") |> expectStatus 412
        table.Watch $"after={last}" |> expectProblem 410 "history_gone")

let tests = Tier.medium (testList "sites" [ follower; access; history ])
