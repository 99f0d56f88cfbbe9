/// Guarantees G12 and G13, under faults that never end. All times are virtual.
module Regatta.Scenario.Tests.ProgressTests

open System
open System.IO
open System.Text
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Client
open Regatta.Scenario.Tests.Trees
open Regatta.Protocol
open Regatta.Testing.Sites

let private sleepSeconds (seconds: int) = sleep (1000. * float seconds)
let private dropPackets (link: Link) = link.Delay(TimeSpan.FromHours 1.)
let private endpoints (nodes: Node list) = nodes |> List.map _.Endpoint |> String.concat ","
let private runAt (nodes: Node list) (line: string) = regatta $"{line} --timeout 5s --endpoints {endpoints nodes}"

let private clientOf (nodes: Node list) =
    newClient (ClientOptions(Endpoints = [| for node in nodes -> Endpoint("127.0.0.1", node.Ports.Clients) |]))

let private leaderSite (fleet: Fleet) =
    task {
        let site = fleet.LeaderSite(3, named "eu")
        do! Fleet.Start site
        do! site[0].Run "kv put k old" |> succeeds
        return site
    }

/// Starts a site whose nodes each reach the target by a link of their own, and returns these links.
let private startLinked (fleet: Fleet) (site: Node list) (target: Node) =
    task {
        let links = [ for _ in site -> fleet.Link() ]
        List.iter2 (fun (node: Node) link -> node.Launch(viaLink link target)) site links

        for node in site do
            do! node.WaitForReady()

        return links
    }

let private expectReady (expected: bool list) (nodes: Node list) =
    task {
        let! ready = Task.WhenAll [| for node in nodes -> node.IsReady() |]
        Expect.sequenceEqual ready expected "which nodes are ready"
    }

/// `status` reports the problem at each of the nodes, and advises nothing destructive.
let private expectProblem (pattern: string) (nodes: Node list) =
    task {
        for node in nodes do
            let! status = node.Run "status"
            Expect.isMatch status.Output $"(?s)^Unhealthy.*{pattern}" "the status"
            Expect.isNotMatch status.Output "--force|site recover|table adopt" "the advice"
    }

let private expectValue (expected: string) (nodes: Node list) =
    task {
        let! value = runAt nodes "kv get k" |> output
        Expect.equal value expected "the value"
    }

/// Runs `kv watch` during the steps, and returns the values and the warnings that it printed.
let private watchFrom (revision: int64) (options: string list) (nodes: Node list) (steps: unit -> Task<unit>) =
    task {
        use printed = new MemoryStream()
        use warnings = new OutputBuffer()
        use interrupt = new CancellationTokenSource()

        let watch =
            start
                ([ "kv"; "watch"; "k"; "--from-revision"; string revision; "--endpoints"; endpoints nodes ] @ options)
                printed
                warnings
                interrupt.Token

        do! until "the watch has begun" (fun () -> Task.FromResult(printed.Length > 0L || watch.IsCompleted))
        do! steps ()
        do! interrupt.CancelAsync()
        let! code = watch
        Expect.equal code 0 (string warnings)
        let lines = Encoding.UTF8.GetString(printed.ToArray()).TrimEnd().Split '\n'
        return [ for line in lines -> line.TrimEnd().Split('\t')[3] ], string warnings
    }

let private watchDuring = watchFrom 1L []

let private faults: (string * (Node -> unit)) list =
    [ "is cut off from its peers", _.Isolate()
      "has a hung disk", _.HangDisk(true)
      "has hung table files", _.HangTables()
      "is paused", _.Freeze() ]

/// Writes at a healthy node. A disk that hangs shows only now, so the first write can fail.
let private writeNew (node: Node) =
    task {
        do! eventually "the majority takes a write" (fun put -> put.Code = 0) (fun () -> node.Run "kv put other 1")
        do! node.Run "kv put k new" |> succeeds
    }

let private failovers =
    [ for name, inject in faults do
          for broken in 0..2 do
              onlySimulated $"a follower site goes on if node {broken + 1} of the leader site {name}" (fun fleet ->
                  task {
                      let! eu = leaderSite fleet
                      let! us = startFollowerOf fleet "us" eu []
                      inject eu[broken]
                      do! Task.WhenAll(writeNew eu[(broken + 1) % 3], sleepSeconds 15)
                      do! expectValue "new" [ us ]
                      do! runAt [ us ] "kv put k forwarded" |> succeeds
                  })

          onlySimulated $"watches and new commands go on if their first endpoint {name}" (fun fleet ->
              task {
                  let! eu = leaderSite fleet

                  let! values, _ =
                      watchDuring eu (fun () ->
                          inject eu[0]
                          task { do! Task.WhenAll(writeNew eu[1], sleepSeconds 15) })

                  Expect.equal values [ "old"; "new" ] "each change once"
                  do! expectValue "new" eu
                  let! listing = runAt eu "kv get --prefix k" |> output
                  Expect.stringContains listing "new" "the listing"
                  do! runAll (runAt eu) [ "kv put k 1"; "kv get k --consistency site"; "table create more"; "lease list" ]
              })

          onlySimulated $"commands find a new table and a new token if their first endpoint {name}" (fun fleet ->
              task {
                  let! eu = leaderSite fleet
                  let! root = eu[0].Run "access token create root" |> output
                  let asRoot (nodes: Node list) (line: string) = runAt nodes $"{line} --token {root.Trim()}"
                  do! asRoot eu "access grant root * admin" |> succeeds
                  inject eu[0]

                  do!
                      eventually "the majority changes a rule" (fun run -> run.Code = 0) (fun () ->
                          asRoot eu.Tail "access grant app * admin")

                  do! sleepSeconds 15
                  do! runAll (asRoot eu.Tail) [ "table create new"; "kv put -t new k 1" ]
                  let! app = asRoot eu.Tail "access token create app" |> output
                  do! runAll (asRoot eu) [ "kv get -t new k"; "kv get -t new --prefix k" ]
                  do! runAt eu $"kv put k 2 --token {app.Trim()}" |> succeeds
                  let! values, _ = watchFrom 1L [ "-t"; "new"; "--token"; root.Trim() ] eu (fun () -> Task.FromResult())
                  Expect.equal values [ "1" ] "the watch"
              })

          onlySimulated $"a site is promoted if the command's first endpoint {name}" (fun fleet ->
              task {
                  let! eu = fleet.Leader(named "eu")
                  let us = fleet.FollowerSite([ eu ], 3, named "us")
                  do! Fleet.Start us
                  inject us[0]
                  do! eu.Run "table create more" |> succeeds
                  do! sleepSeconds 15

                  // These nodes share a machine, so the address of a silent one does not tell its site. See SitePinTests.
                  if us[0].Simulated.IsPaused then
                      do! runAt us "site promote --yes" |> Inviting.expectFailure $"put {us[1].Endpoint} first"
                      do! runAt (us.Tail @ [ us[0] ]) "site promote --yes" |> succeeds
                  else
                      do! runAt us "site promote --yes" |> succeeds

                  do! runAt us "kv put k 1" |> succeeds
              })

          onlySimulated $"a client that waits for a lock gets it if its node {name}" (fun fleet ->
              task {
                  let! eu = leaderSite fleet
                  use holder = clientOf eu.Tail
                  use waiter = clientOf eu
                  let! heldLock = holder.Leases.LockAsync("default", bytes "job", 600L, CancellationToken.None)
                  let waiting = waiter.Leases.LockAsync("default", bytes "job", 600L, CancellationToken.None)
                  do! sleepSeconds 1
                  inject eu[0]
                  let limit = sleepSeconds 15
                  do! writeNew eu[1]
                  do! heldLock.DisposeAsync()
                  do! limit
                  Expect.isTrue waiting.IsCompletedSuccessfully "the waiter has the lock"
                  let! next = waiting
                  do! next.DisposeAsync()
              }) ]

let private hungSnapshot =
    [ for table in [ "$catalogue (group 1)"; "default (group 10001)" ] do
          for broken in 0..2 ->
              onlySimulated $"a snapshot of {table} arrives if the disk of node {broken + 1} of the leader site hangs" (fun fleet ->
                  task {
                      let eu = fleet.LeaderSite(3, [ "--changelog.max-count"; "1" ])
                      do! Fleet.Start eu
                      do! runAll eu[0].Run [ "table create other"; "kv put k 1"; "kv put k 2"; "kv put k 3" ]
                      do! sleepSeconds 15
                      // The request for the snapshot is still on its way when the disk begins to hang.
                      eu |> List.iter _.Link.Delay(TimeSpan.FromMilliseconds 100.)
                      let us = fleet.FollowerSite(eu, 1, []).Head
                      us.Launch()
                      do! fleet.WaitForLog $"table {table} is interrupted (Snapshot)"
                      eu[broken].HangDisk true
                      do! Task.WhenAll(writeNew eu[(broken + 1) % 3], sleepSeconds 15)
                      do! expectValue "new" [ us ]
                  }) ]

let private hungDownload =
    onlySimulated "a follower site catches up if the files hang at the node that fetches a snapshot" (fun fleet ->
        task {
            let! eu = fleet.Leader [ "--changelog.max-count"; "1" ]
            let us = fleet.FollowerSite([ eu ], 3, [])
            do! Fleet.Start us
            do! us[0].Run "table move-leader default --to 1" |> succeeds
            eu.Link.ForwardTo None
            eu.Link.ResetConnections()
            do! runAll eu.Run [ "kv put k 1"; "kv put k 2"; "kv put k new" ]
            do! sleepSeconds 15
            us[0].HangTables()
            eu.Link.ForwardTo(Some eu.Ports.Replication)
            do! sleepSeconds 15
            do! expectValue "new" [ us[1] ]
            do! expectProblem "node 1: the disk has stalled" [ us[1] ]
        })

let private distantFailover =
    onlySimulated "a silent relay does not delay a distant site's move to the leader site" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = startFollowerOf fleet "us" [ eu ] []
            let link = fleet.Link()
            [ link; us.Link ] |> List.iter _.Delay(TimeSpan.FromMilliseconds 500.)
            let! shop = startFollowerOf fleet "shop" [ us; eu ] (viaLink link eu)
            let waits = ResizeArray()

            // The leader site returns at each phase of the site's attempts.
            for outageSeconds in 20..27 do
                do! Task.WhenAll(waitForUpstream us shop, sleepSeconds 30)
                link.ForwardTo None
                link.ResetConnections()
                do! eventually "the relay forwards a write" (fun put -> put.Code = 0) (fun () -> shop.Run "kv put k 1")
                dropPackets us.Link
                do! sleepSeconds outageSeconds
                link.ForwardTo(Some eu.Ports.Replication)
                let logged, elapsed = fleet.Log.Length, stopwatch ()
                do! until "the site has moved" (fun () -> Task.FromResult(fleet.Log.Substring(logged).Contains "to the leader site at"))
                waits.Add(elapsed ())
                us.Link.Delay(TimeSpan.FromMilliseconds 500.)
                us.Link.ResetConnections()

            // G12 allows 15 s, and the new connection takes four round trips.
            Expect.all waits (fun wait -> wait < TimeSpan.FromSeconds 11.) "the waits"
        })

let private reconnection =
    onlySimulated "a table does not wait out its backoff once the upstream answers again" (fun fleet ->
        task {
            let! eu = fleet.Leader()
            let! us = fleet.Follower eu

            // The link returns at each phase of the backoff.
            for outageSeconds in 20..24 do
                eu.Link.ForwardTo None
                eu.Link.ResetConnections()
                do! eu.Run $"kv put k {outageSeconds}" |> succeeds
                do! sleepSeconds outageSeconds
                eu.Link.ForwardTo(Some eu.Ports.Replication)
                do! sleepSeconds 2
                do! expectValue (string outageSeconds) [ us ]
        })

let private replacedSite =
    onlySimulated "a watch leaves a replaced leader site that lacks a revision which it has seen" (fun fleet ->
        task {
            let! eu = fleet.Leader()
            let! us = fleet.Follower eu
            [ eu; us ] |> List.iter _.Link.Close()
            do! us.Run "site promote --force --yes" |> succeeds
            let! revision = us.Put("k", "old")

            let! values, _ =
                watchFrom revision [] [ us; eu ] (fun () ->
                    task {
                        us.Freeze()
                        do! sleepSeconds 30
                        us.Unfreeze()
                        do! writeNew us
                        do! sleepSeconds 15
                    })

            Expect.equal values [ "old"; "new" ] "the values"
        })

let private staleSite =
    onlySimulated "a client leaves a site that is cut off only for a better one, and warns otherwise" (fun fleet ->
        task {
            let! eu = fleet.Leader()
            do! eu.Run "kv put k old" |> succeeds
            let! us = fleet.Follower eu
            let! dead = fleet.Follower eu
            do! eu.Run "status --wait 60s" |> succeeds
            dead.Freeze()
            dropPackets eu.Link
            do! writeNew eu
            let! values, warnings = watchDuring [ us; dead ] (fun () -> task { do! sleepSeconds 40 })
            Expect.equal values [ "old" ] "without a better endpoint"
            Expect.stringContains warnings "s stale" "the warning"
            do! expectValue "old" [ us; dead ]

            let! values, _ = watchDuring [ us; dead; eu ] (fun () -> task { do! sleepSeconds 15 })
            Expect.equal values [ "old"; "new" ] "with a better endpoint"
            do! expectValue "new" [ us; dead; eu ]
            do! runAt [ us; eu ] "kv put k 1" |> succeeds

            do! us.Stop()
            do! us.Start()
            let! _, warnings = watchDuring [ us ] (fun () -> task { do! sleepSeconds 30 })
            Expect.stringContains warnings "unknown staleness" "the warning after a restart"
            do! expectValue "1" [ us; eu ]
        })

let private hungDisk =
    onlySimulated "a node whose disk hangs is named, is not ready, and ends etcd watches that require a leader" (fun fleet ->
        task {
            let! eu = leaderSite fleet
            let headers = Metadata()
            headers.Add("hasleader", "true")
            use watch = Etcd.Watch.WatchClient(eu[0].Etcd).Watch(headers, deadlineIn testTimeout)
            eu[0].HangDisk true
            do! Task.WhenAll(writeNew eu[1], sleepSeconds 30)
            do! expectReady [ false; true; true ] eu
            do! expectProblem "node 1: the disk has stalled" eu
            do! expectStatus StatusCode.Unavailable "the watch" (watch.ResponseStream.MoveNext CancellationToken.None)
            eu[0].HangDisk false
            do! eu[0].Run "status --wait 15s" |> succeeds
            do! expectReady [ true; true; true ] eu
        })

let private lastNode =
    onlySimulated "a site's only node stays ready and serves reads while its disk hangs" (fun fleet ->
        task {
            let! eu = fleet.Leader()
            do! eu.Run "kv put k old" |> succeeds
            eu.HangDisk true
            do! Task.WhenAll(runAt [ eu ] "kv put k new", sleepSeconds 30)
            do! expectReady [ true ] [ eu ]
            do! expectProblem "node 1: the disk has stalled" [ eu ]
            do! expectValue "old" [ eu ]
            eu.HangDisk false
        })

let private lostLink =
    [ for broken in 0..2 ->
          onlySimulated $"node {broken + 1} of a relay is named and bypassed if it alone has lost its link" (fun fleet ->
              task {
                  let! eu = fleet.Leader(named "eu")
                  let us = fleet.FollowerSite([ eu ], 3, named "us")
                  let! links = startLinked fleet us eu
                  let! shop = startFollowerOf fleet "shop" us (withoutRouteTo [ eu ])
                  dropPackets links[broken]
                  do! sleepSeconds 15
                  do! runAt (us[broken] :: List.removeAt broken us) "kv put k 1" |> succeeds
                  do! runAt [ shop ] "kv put k 2" |> succeeds
                  do! sleepSeconds 15
                  do! expectReady [ for index in 0..2 -> index <> broken ] us
                  do! expectProblem $"us: node {broken + 1}: cut off" (eu :: us)
              }) ]

let private slowLink =
    [ for name, slowLinks, moves in [ "only its own link", 1, true; "the links of all nodes", 3, false ] ->
          let verb = if moves then "hands over" else "keeps"

          onlySimulated $"a node {verb} a quiet table if probes wait for seconds on {name}" (fun fleet ->
              task {
                  let! eu = fleet.Leader()
                  let us = fleet.FollowerSite([ eu ], 3, [])
                  let! links = startLinked fleet us eu
                  do! us[0].Run "table move-leader default --to 1" |> succeeds
                  do! sleepSeconds 5
                  links |> List.take slowLinks |> List.iter _.Delay(TimeSpan.FromMilliseconds 900.)
                  do! sleepSeconds 10
                  Expect.equal (fleet.Log.Contains "Leadership of table default") moves "whether the table has moved"
              }) ]

let private silentSuccessor =
    onlySimulated "a site does not wait for a slow node's first answer before it compares it with the others" (fun fleet ->
        task {
            let eu = fleet.LeaderSite(5, [])
            do! Fleet.Start eu
            // The site begins with the second node, and tries the third next.
            let! us = startFollowerOf fleet "us" eu []
            dropPackets eu[1].Link
            eu[2].Link.Delay(TimeSpan.FromMilliseconds 1400.)
            do! eu[0].Run "kv put k new" |> succeeds
            do! sleepSeconds 10
            do! expectValue "new" [ us ]
        })

let private cutOffSite =
    onlySimulated "a follower site that is cut off as a whole stays ready throughout" (fun fleet ->
        task {
            let! eu = fleet.Leader()
            let us = fleet.FollowerSite([ eu ], 3, [])
            do! Fleet.Start us

            for delay in [ TimeSpan.FromHours 1.; TimeSpan.Zero ] do
                eu.Link.Delay delay

                for _ in 1..40 do
                    do! sleepSeconds 1
                    do! expectReady [ true; true; true ] us
        })

let private lostWitnesses =
    onlySimulated "a node that alone has lost the witnesses hands over its tables, and is bypassed" (fun fleet ->
        task {
            let eu = fleet.LeaderSite(3, named "eu")
            let others = [ for name in [ "us"; "asia" ] -> fleet.FollowerSite(eu, 1, named name).Head ]
            let links = [ for _ in others -> fleet.Link() ]
            eu[0].Launch [ "--replication.connect-to"; List.map2 viaLink links others |> List.map List.last |> String.concat "," ]
            do! Fleet.Start(eu.Tail @ others)
            do! untilPrints "will be" (fun () -> eu[0].Run "site witnesses eu,us,asia --dry-run")
            do! runAll eu[0].Run [ "site witnesses eu,us,asia --yes"; "table move-leader default --to 1" ]
            links |> List.iter dropPackets
            do! sleepSeconds 15
            do! runAt eu "kv put k 1" |> succeeds
            do! runAt others "kv put k 2" |> succeeds
            do! sleepSeconds 15
            do! expectReady [ false; true; true ] eu
            do! expectProblem "eu: node 1: cut off" eu
            let! status = eu[1].Run "status"
            Expect.isNotMatch status.Output "is stale|lagging" "the watermarks are renewed"
        })

let tests =
    testList
        "progress"
        [ yield! failovers @ hungSnapshot @ lostLink @ slowLink
          silentSuccessor
          hungDownload
          distantFailover
          reconnection
          replacedSite
          staleSite
          hungDisk
          lastNode
          cutOffSite
          lostWitnesses ]
