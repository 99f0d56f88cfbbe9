/// Measures how fast a new follower site catches up.
module Regatta.EndToEnd.Tests.FollowerScaleTests

open System
open System.Diagnostics
open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private timeout = TimeSpan.FromMinutes 5.0

/// A put of half a MiB that does not compress.
let private put (key: string) (random: Random) =
    let value = Google.Protobuf.ByteString.CopyFrom(Noise.bytes (random.Next()) (512 <<< 10))
    Regatta.Protocol.V1.PutRequest(Table = bytes Launch.table, Key = bytes key, Value = value)

let private waitForTransferStart (relay: Relay) =
    task {
        while relay.DownstreamBytes < 1_000_000L do
            do! Task.Delay(TimeSpan.FromMilliseconds 1.0, TimeProvider.System)
    }

/// The size of each snapshot that the node began to fetch, as it printed them.
let private snapshotSizes (node: NodeProcess) =
    [ for regexMatch in Regex.Matches(node.Output, @"fetching snapshot .* files, (\d+) bytes") -> int64 regexMatch.Groups[1].Value ]

/// The files of the table go through a link that breaks once, in their midst.
let private wholeState =
    longTaskCase "a table that lags more than the changelog is fetched as a snapshot, which resumes after a broken link" (fun () ->
        task {
            use fleet = Fleet.Real OwnProcesses
            let megabytes = Scale.pick 20 1024
            let random = Random Seed.current
            let! leader = fleet.Leader [ "--changelog.max-count"; "2" ]
            let relay = leader.Link.Relay
            use writer = new Client(leader.Ports.Clients, Launch.table, timeout)
            let mutable revision = 0L

            for number in 0 .. (2 * megabytes) - 1 do
                let! reply = writer.Kv.PutAsync(put $"big{number:d5}" random, withTestTimeout ())
                revision <- int64 reply.Header.Revision

            let oldest () =
                task {
                    let! status = writer.Status()
                    return status.Tables[Launch.table].OldestRevision
                }

            // A timer compacts the changelog, possibly during the writes.
            let mutable first = 1UL

            while first < uint64 revision - 1UL do
                let! actual = oldest ()
                first <- actual

            let bytes = int64 megabytes * 1024L * 1024L
            let mutable later = 0

            // The connection that the files come over breaks; those before it carry little.
            relay.CutAfter(
                Some(fun () ->
                    if relay.DownstreamBytes < bytes / 2L then
                        int (bytes * 3L / 4L)
                    else
                        Interlocked.Increment &later |> ignore
                        Int32.MaxValue)
            )

            let follower = fleet.FollowerSite([ leader ], 1, []).Head
            follower.Launch()
            do! waitForTransferStart relay
            let stopwatch = Stopwatch.StartNew()
            use reader = new Client(follower.Ports.Clients, Launch.table, timeout)
            do! reader.WaitForRevision revision
            let time = stopwatch.Elapsed
            let carried = relay.DownstreamBytes
            let! leaderHashes = writer.Hashes()
            let! followerHashes = reader.Hashes()
            Expect.equal followerHashes.Nodes[0].Hash leaderHashes.Nodes[0].Hash "the same table"
            Expect.equal followerHashes.Nodes[0].ChainHash leaderHashes.Nodes[0].ChainHash "the same history"
            Expect.isGreaterThan later 0 "the link broke, and the node connected again"
            // More than the table: its files also hold records that are compacted later.
            let size = Expect.wantSome (List.tryExactlyOne (snapshotSizes follower.Process)) "one snapshot was fetched"
            Expect.isGreaterThanOrEqual size bytes "it has the whole table"
            Expect.isLessThan carried (size * 5L / 4L) "it was not begun anew"

            Report.record
                $"a table of {megabytes} MiB as a whole: {carried / 1_000_000L} MB came over the link for a snapshot of {size / 1_000_000L} MB, and the link broke once; readable {time.TotalSeconds:f2} s after the first MB, {float size / 1e6 / time.TotalSeconds:f0} MB/s"

            let! _ = leader.Process.Terminate(TimeSpan.FromSeconds 30.0)
            ()
        })

let tests = testSequenced (testList "follower site, scale" [ wholeState ])
