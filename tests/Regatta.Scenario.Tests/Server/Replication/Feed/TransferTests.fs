/// Large values, snapshots and backups on links that are thin or keep breaking.
module Regatta.Scenario.Tests.TransferTests

open System
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Regatta.Api.RemoteSites
open Regatta.Scenario.Tests.StreamParts
open Regatta.Protocol
open Regatta.Protocol.Replication
open Regatta.Server.Replication.Feed
open Regatta.Testing
open Regatta.Testing.Sites

let private noise (seed: int) (size: int) = ByteString.CopyFrom(Noise.bytes seed size)

let private putNoise (node: Node) (size: int) : Task =
    V1.KV
        .KVClient(node.V1)
        .PutAsync(V1.PutRequest(Table = bytes "default", Key = bytes "large", Value = noise 1 size), withTestTimeout ())
        .ResponseAsync

/// Acknowledges and collects updates, up to the first one that meets the condition.
let private updatesUntil (stream: RawStream) (isLast: TableUpdate -> bool) =
    task {
        let updates = ResizeArray<TableUpdate>()

        while not (Seq.exists isLast updates) do
            let! message = stream.Next()
            updates.AddRange message.Updates
            do! stream.Send(FollowRequest(Acknowledged = message.Sequence))

        return List.ofSeq updates
    }

let private hasPart (update: TableUpdate) = not (isNull update.Part)

let private endsBatch id (update: TableUpdate) =
    update.Id = id && hasPart update && update.Part.Offset + uint32 update.Part.Data.Length = update.Part.TotalBytes

/// Subscribes to t1 and t2, which have a large value each, and then to t3, which has a small one. Nothing is acknowledged yet.
let private withBacklog name (body: RawStream -> Task<unit>) =
    onlySimulated name (fun fleet ->
        task {
            let! leader = leaderWith 4 fleet
            let! first = initialPositions leader
            use stream = new RawStream(leader)
            do! stream.Send(FollowRequest(Acknowledged = 0UL))

            for id, size in [ 1UL, 1_000_000; 2UL, 1_000_000; 3UL, 10 ] do
                do! putBytes leader $"t{id}" size
                do! stream.Subscribe(id, $"t{id}", first[$"t{id}"], 1000u)
                do! sleep 100.

            do! body stream
        })

let private overtaking =
    withBacklog "a small change overtakes large values, which take turns" (fun stream ->
        task {
            let! updates = updatesUntil stream (fun update -> endsBatch 2UL update || update.Commands.Length > 1000)
            let before = updates |> List.takeWhile (fun update -> update.Id <> 3UL)
            Expect.isLessThan (before |> List.sumBy _.CalculateSize()) 100_000 "bytes before the small change"
            Expect.isAscending (updates |> List.filter hasPart |> List.map _.Id) "the tables of the parts"
            Expect.exists before (fun update -> update.Id = 2UL && update.State.LeaderIndex = 1UL) "the waiting table gets its state"
        })

let private abandoned =
    withBacklog "a subscription that ends in the middle of a value passes its turn on" (fun stream ->
        task {
            let request = FollowRequest()
            request.Unsubscribe.Add 1UL
            do! stream.Send request
            let! updates = updatesUntil stream (endsBatch 2UL)
            Expect.isFalse (List.exists (endsBatch 1UL) updates) "the first value was completed"
        })

let private resumption =
    testCase "an interrupted batch resumes only if the next one begins with the same bytes" (fun () ->
        for next, offset in [ noise 1 1000, 400u; noise 1 2000, 400u; noise 1 300, 0u; noise 2 1000, 0u ] do
            let partial = BatchReassembler()

            Expect.isFalse
                (partial.TryAssemble(TableUpdate(Part = SplitBatch(noise 1 1000, null).NextPart 400), 2000))
                "complete after a part"

            let rest = TableUpdate(Part = SplitBatch(next, partial.DescribeReceivedPrefix()).NextPart 2000)
            Expect.equal rest.Part.Offset offset "where it resumes"
            Expect.equal (partial.TryAssemble(rest, 2000), rest.Commands, partial.IsEmpty) (true, next, true) "the joined batch")

let private invalidParts =
    testCase "a part with a gap, beyond its batch or above the size limit is refused" (fun () ->
        for offset, total in [ 5u, 100u; 0u, 5u; 0u, 101u ] do
            let update = TableUpdate(Part = BatchPart(Offset = offset, TotalBytes = total, Data = noise 1 10))
            Expect.throwsT<IO.InvalidDataException> (fun () -> BatchReassembler().TryAssemble(update, 100) |> ignore) $"{update}")

let private cutOften (relay: Relay) = relay.CutAfter(Some(fun () -> 200_000))

/// A new follower site gets a value that compresses to 1 MB, although each connection breaks after 200 kB, and the node changes.
let private acrossResets name isSnapshot =
    onRealNodes name (fun fleet ->
        task {
            let leaders = fleet.LeaderSite(3, (if isSnapshot then [ "--changelog.max-count"; "10" ] else []))
            do! Fleet.Start leaders
            let value = Noise.text 1 1_000_000
            let! _ = leaders.Head.Put("large", value)

            for _ in 1..30 do
                do! putBytes leaders.Head "default" 1

            let! first = initialPositions leaders.Head

            for leader in leaders do
                cutOften leader.Link.Relay
                do! untilNeedsSnapshot isSnapshot leader first["default"]

            let follower = fleet.FollowerSite(leaders, 1, []).Head
            do! follower.Start()
            do! follower.WaitForRevision 31L

            let! read =
                V1.KV.KVClient(follower.V1).RangeAsync(V1.RangeRequest(Table = bytes "default", Key = bytes "large"), withTestTimeout ())

            Expect.isTrue (read.Kvs[0].Value = bytes value) "the value is intact"
        })

let private backup =
    onRealNodes "a backup finishes although no connection lasts for a whole file" (fun fleet ->
        task {
            let! leader = leaderWith 1 fleet
            do! putNoise leader 1_000_000
            let link, location = fleet.Link(), fleet.Path "backups"
            link.ForwardTo(Some leader.Ports.Clients)
            cutOften link.Relay
            do! regatta $"backup create {location} --endpoints {link.Address}" |> succeeds
            do! regatta $"backup verify {location}" |> succeeds
        })

let tests =
    testList
        "transfers"
        [ overtaking
          abandoned
          resumption
          invalidParts
          Tier.medium (acrossResets "a large value arrives across resets and changes of the node" false)
          Tier.medium (acrossResets "a snapshot arrives across resets and changes of the node" true)
          Tier.medium backup ]
