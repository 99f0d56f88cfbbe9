/// Log.Follow on links that stall or are slow.
module Regatta.Scenario.Tests.StreamFaultTests

open System
open System.Collections.Immutable
open System.Diagnostics
open System.Net
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Api.RemoteSites
open Regatta.Scenario.Tests.StreamParts
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private catchFailure (running: Task) =
    task {
        try
            do! running
            return "no failure"
        with :? Regatta.Replication.Pull.LeaderSiteException as e ->
            return e.Message
    }

let private moves =
    onRealNodes "a stream leaves a node that has stalled, and one that is no longer the upstream" (fun fleet ->
        task {
            let! leader = leaderWith 2 fleet
            let! first = initialPositions leader
            use port = dial leader.Ports.Replication None
            use client = new ReplicationStreamClient(port, TimeProvider.System)
            let direct, linked = port.Current.Address, Uri leader.Link.Address
            let pull () = pullUpTo client "t1" first["t1"] 1L

            let redirected = catchFailure (pull ())
            port.Redirect(ImmutableArray.Create<Uri> linked, 0)
            let! reason = redirected
            Expect.stringContains reason "switched to another upstream" "after a change of the upstream"

            port.Redirect(ImmutableArray.Create<Uri>(linked, direct), 0)
            let! _ = client.ProbeWatermarksAsync CancellationToken.None
            leader.Link.Delay(TimeSpan.FromHours 1.)
            let! reason = catchFailure (pull ())
            Expect.stringContains reason "stopped answering" "on a stalled link"

            do! putBytes leader "t1" 1
            let! revisions = pull ()
            Expect.equal revisions [ 1L ] "from the next node"
        })

let private lateAnswer =
    onRealNodes "the late answer to an earlier probe does not count for a later one" (fun fleet ->
        task {
            let! leader = leaderWith 1 fleet
            use port = dial (Uri leader.Link.Address).Port None
            use client = new ReplicationStreamClient(port, TimeProvider.System)
            let! _ = client.ProbeWatermarksAsync CancellationToken.None
            leader.Link.Delay(TimeSpan.FromMilliseconds 600.)
            let before = leader.Link.Relay.DownstreamBytes
            let earlier = client.ProbeWatermarksAsync CancellationToken.None
            // The frame of an answer has more bytes than that of a ping.
            do! until "the answer is under way" (fun () -> Task.FromResult(leader.Link.Relay.DownstreamBytes > before + 17L))

            let! revision = leader.Put("a", "1")
            let stopwatch = Stopwatch.StartNew()
            do! sleep 300.
            let leastAge = uint64 stopwatch.Elapsed.TotalMicroseconds
            let! later = client.ProbeWatermarksAsync CancellationToken.None
            let! _ = earlier
            let table = Seq.exactlyOne later.Tables
            Expect.isTrue (int64 table.Revision = revision || table.AgeUs >= leastAge) $"{table} has the write, or is older than it"
        })

let private slowLink =
    onRealNodes "a revision that takes five seconds on a slow link does not end the stream" (fun fleet ->
        task {
            let! leader = leaderWith 2 fleet
            let! first = initialPositions leader
            do! putBytes leader "t1" 200_000
            use listener = new Sockets.TcpListener(IPAddress.Loopback, 0)
            listener.Start()
            proxySlowly listener leader |> ignore
            use port = dial (listener.LocalEndpoint :?> IPEndPoint).Port None
            use client = new ReplicationStreamClient(port, TimeProvider.System)
            let! revisions = pullUpTo client "t1" first["t1"] 1L
            Expect.equal revisions [ 1L ] "revisions"
        })

let tests = Tier.medium (testList "stream faults" [ moves; lateAnswer; slowLink ])
