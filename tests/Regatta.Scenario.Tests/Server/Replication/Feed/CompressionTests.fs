/// Compression of changes and snapshots between sites.
module Regatta.Scenario.Tests.CompressionTests

open System
open System.Collections.Immutable
open System.IO
open System.Net
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Microsoft.AspNetCore.Builder
open Microsoft.AspNetCore.Hosting
open Microsoft.AspNetCore.Server.Kestrel.Core
open Microsoft.Extensions.DependencyInjection
open Regatta.Api.RemoteSites
open Regatta.Scenario.Tests.StreamParts
open Regatta.Protocol
open Regatta.Protocol.Channels
open Regatta.Protocol.Replication
open Regatta.Replication.Feed
open Regatta.Server.Replication.Feed
open Regatta.Testing
open Regatta.Testing.Sites

let private zeros (size: int) = ByteString.CopyFrom(Array.zeroCreate<byte> size)
let private compress (data: ByteString) = nonNull (LinkCompression.TryCompress data.Span)

/// Text that compresses to about half.
let private hex (size: int) = Convert.ToHexString(Noise.bytes 1 (size / 2))

let private skipped =
    testCase "small data, noise, and what follows a frame of noise are not compressed" (fun () ->
        for data in [ Array.zeroCreate 2000; Noise.bytes 1 10_000; Array.append (Noise.bytes 1 70_000) (Array.zeroCreate 500_000) ] do
            Expect.isNull (LinkCompression.TryCompress(ReadOnlySpan data)) $"{data.Length} bytes")

let private grown =
    testCase "a batch that has grown begins with the same bytes, so its transfer can resume" (fun () ->
        let beginning size = (compress (bytes (hex size))).ToByteArray()[..60_000]
        Expect.isTrue (beginning 140_000 = beginning 200_000) "two frames are equal")

let private sharedReads =
    onlySimulated "followers share a compressed read of one table, until it is displaced or the node is idle" (fun _ ->
        task {
            use reads = new CompressedSnapshotChunkCache(120_000L, clock ())
            let read (table: string) size = reads.TryCompress(bytes table, (bytes (hex size)).Span)
            let isShared first table = obj.ReferenceEquals(first, read table 100_000)
            let first = read "a" 100_000
            Expect.equal (isShared first "a", isShared first "b") (true, false) "the same table, and another"
            read "a" 90_000 |> ignore
            Expect.isFalse (isShared first "a") "displaced"
            let second = read "a" 100_000
            do! Task.Delay(TimeSpan.FromMinutes 1., clock ())
            Expect.isFalse (isShared second "a") "idle"
        })

let private hostileFrames =
    testCase "bombs, wrong lengths, huge windows and damage are refused" (fun () ->
        let good = (compress (bytes (hex 100_000))).ToByteArray()
        let decompress (frames: byte array) length = LinkCompression.Decompress(ByteString.CopyFrom frames, length, 1_000_000)
        let bomb = (compress (zeros 2_000_000)).ToByteArray()
        Expect.isTrue (decompress good 100_000u = bytes (hex 100_000)) "intact frames"

        for description, frames, length in
            [ "above the limit", bomb, 2_000_000u
              "longer than stated", bomb, 1000u
              "shorter than stated", good, 100_001u
              "a frame that states 16 bytes and repeats one 131,072 times", Convert.FromHexString "28B52FFD201003001000", 16u
              "a window of 1 GiB for one byte", Convert.FromHexString "28B52FFD00A009000000", 1u
              "truncated", good[.. good.Length - 2], 100_000u
              "empty", [||], 1u
              "a flipped bit", Array.updateAt 9000 (good[9000] ^^^ 1uy) good, 100_000u ] do
            Expect.throwsT<InvalidDataException> (fun () -> decompress frames length |> ignore) description

        let read = FilesResponse(Reply = compress (zeros 3_000_000), UncompressedBytes = 3_000_000u)
        Expect.throwsT<InvalidDataException> (fun () -> SnapshotCompression.Decode read |> ignore) "a read of a snapshot")

let private updateOf (size: int) =
    TableUpdate(Id = 1UL, State = ReplicateResponse(), Commands = compress (zeros size), UncompressedBytes = uint32 size)

let private backlog =
    onlySimulated "a follower's backlog counts uncompressed bytes" (fun _ ->
        task {
            let backlog = UnappliedUpdateLimiter(10_000L, clock ())
            use inbox = new UnappliedUpdateLimiter.SubscriptionInbox(backlog)
            inbox.Add(updateOf 30_000)
            let! whileHeld = backlog.WaitForCapacityAsync CancellationToken.None
            let! _ = inbox.TakeAsync CancellationToken.None
            inbox.ReleaseDequeuedBytes()
            let! afterwards = backlog.WaitForCapacityAsync CancellationToken.None
            Expect.equal (whileHeld, afterwards) (false, true) "whether there is room"
        })

/// An upstream whose message has two updates of 600 kB each.
type HostileLog() =
    inherit Log.LogBase()

    override _.Follow(_, responses, _) =
        let message = FollowResponse()
        message.Updates.AddRange [ updateOf 600_000; updateOf 600_000 ]
        responses.WriteAsync message

let private hostileMessage =
    taskCase "a follower refuses a message whose updates together exceed its limit" (fun () ->
        task {
            let builder = WebApplication.CreateEmptyBuilder(WebApplicationOptions())

            let listen (kestrel: KestrelServerOptions) =
                kestrel.Listen(IPAddress.Loopback, 0, fun port -> port.Protocols <- HttpProtocols.Http2)

            builder.WebHost.UseKestrelCore().ConfigureKestrel listen |> ignore
            builder.Services.AddRoutingCore().AddGrpc() |> ignore
            use upstream = builder.Build()
            upstream.MapGrpcService<HostileLog>() |> ignore
            do! upstream.StartAsync()

            let settings =
                ChannelSettings(
                    ConnectTimeout = testTimeout,
                    PingDelay = testTimeout,
                    PingTimeout = testTimeout,
                    MaxReceiveBytes = 1_000_000,
                    Clock = TimeProvider.System
                )

            use port = new ChannelSet(ImmutableArray.Create<Uri>(Uri(Seq.head upstream.Urls)), settings)
            use client = new ReplicationStreamClient(port, TimeProvider.System)
            let! pull = Task.WhenAny [ pullUpTo client "t" (FeedPosition(1L, Nullable(), Nullable())) 1L ]
            Expect.stringContains (string pull.Exception) "more than 1000000 bytes after decompression" "the failure"
        })

let private negotiation =
    onlySimulated "only followers that ask get compressed changes, and never those of the catalogue" (fun fleet ->
        task {
            let! leader = leaderWith 60 fleet
            let! first = initialPositions leader
            let! _ = leader.Put("a", hex 10_000)
            use older = new RawStream(leader)
            use newer = new RawStream(leader)
            do! newer.Send(FollowRequest(AcceptsZstd = true))

            for id, stream, expected in [ 1UL, older, false; 2UL, newer, true; 3UL, older, false; 4UL, newer, true ] do
                do! stream.Subscribe(id, "default", first["default"], 1_000_000u)
                let! update = stream.NextUpdate()
                Expect.equal (update.UncompressedBytes > 0u, update.Commands.Length < 6000) (expected, expected) $"subscription {id}"

            let catalogue = FeedPosition(1L, Regatta.Core.Incarnation(first["default"].Incarnation.Value.History, 0L), Nullable())
            do! newer.Subscribe(5UL, Regatta.Replication.Pull.LeaderSiteTables.CatalogueTableName, catalogue, 1_000_000u)
            let! update = newer.NextUpdate()
            Expect.isNotNull (LinkCompression.TryCompress update.Commands.Span) $"the catalogue can still be compressed: {update.State}"
        })

let private limits =
    onlySimulated "an upstream counts uncompressed bytes for credit and the message limit" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! first = initialPositions leader
            let from revision = FeedPosition(revision, first["default"].Incarnation, Nullable())
            let! aboveCredit = leader.Put("a", String('x', 50_000))
            let! aboveLimit = leader.Put("a", String('x', 300_000))
            use stream = new RawStream(leader)
            do! stream.Send(FollowRequest(AcceptsZstd = true, MaxMessageBytes = 200_000u))
            do! stream.Subscribe(1UL, "default", from aboveCredit, 40_000u)
            do! stream.NextUpdate() :> Task
            do! stream.Subscribe(2UL, "default", from aboveLimit, 40_000u)
            let! next = stream.NextUpdate()
            Expect.equal next.Id 2UL "the first subscription has no credit left"
            Expect.equal next.State.ErrorResponse.Error ReplicateError.UseSnapshot "a revision above the limit"
        })

/// A follower site gets four values of 1 MB. Checks the link's bytes, as a share of the values' size.
let private transferTest name isSnapshot (minShare, maxShare) =
    onRealNodes name (fun fleet ->
        task {
            let value = String('x', 1_000_000)
            let! leader = fleet.Leader(if isSnapshot then [ "--changelog.max-count"; "10" ] else [])
            let! first = initialPositions leader

            for number in 1..34 do
                do! leader.Put($"k{number}", (if number <= 4 then value else "")) :> Task

            do! untilNeedsSnapshot isSnapshot leader first["default"]
            let! follower = fleet.Follower leader
            do! follower.WaitForRevision 34L
            let share = float leader.Link.Relay.DownstreamBytes / float (4 * value.Length)
            Expect.isTrue (minShare < share && share < maxShare) $"the link carried {share}"

            let! read =
                V1.KV.KVClient(follower.V1).RangeAsync(V1.RangeRequest(Table = bytes "default", Key = bytes "k4"), withTestTimeout ())

            Expect.isTrue (read.Kvs[0].Value = bytes value) "the value is intact"
        })

let tests =
    testList
        "compression between sites"
        [ skipped
          grown
          sharedReads
          hostileFrames
          backlog
          hostileMessage
          negotiation
          limits
          Tier.medium (transferTest "changes that exceed a follower's credit arrive compressed" false (0., 0.05))
          Tier.medium (transferTest "a snapshot arrives compressed, but padded to an eighth" true (0.12, 0.4)) ]
