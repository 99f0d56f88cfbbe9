/// Clients and a proxy for the tests of Log.Follow.
module internal Regatta.Scenario.Tests.StreamParts

open System
open System.Net
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Regatta.Api.RemoteSites
open Regatta.Protocol
open Regatta.Protocol.Replication
open Regatta.Replication.Feed
open Regatta.Testing
open Regatta.Testing.Sites

/// A leader site with the tables `default`, `t1`, `t2` and so on.
let leaderWith (tables: int) (fleet: Fleet) =
    task {
        let names = String.concat "," ("default" :: [ for number in 1 .. tables - 1 -> $"t{number}" ])
        let node = fleet.Site("leader", 1, [ "--tables.names"; names ]).Head
        do! node.Start()
        return node
    }

/// Writes a value that cannot be compressed.
let putBytes (node: Node) (table: string) (size: int) : Task =
    let request = V1.PutRequest(Table = bytes table, Key = bytes "key", Value = ByteString.CopyFrom(Noise.bytes 1 size))

    V1.KV.KVClient(node.V1).PutAsync(request, withTestTimeout ()).ResponseAsync

/// The position before the first revision of each table.
let initialPositions (node: Node) : Task<Map<string, FeedPosition>> =
    task {
        use port = dial node.Ports.Replication None
        let client = Metadata.MetadataClient port.Current.Invoker
        let! metadata = client.GetAsync(MetadataRequest(), withTestTimeout ())
        let! inventory = client.InventoryAsync(InventoryRequest(HistoryId = metadata.HistoryId), withTestTimeout ())
        let history: Guid = Regatta.Replication.CommandProtoMapper.Id metadata.HistoryId

        let first (table: InventoryTable) =
            FeedPosition(1L, Nullable(Regatta.Core.Incarnation(history, int64 table.Incarnation)), Nullable())

        return Map [ for table in inventory.Tables -> table.Name, first table ]
    }

/// A call of Log.Follow that sends only what the test says.
type RawStream(node: Node) =
    let port = dial node.Ports.Replication None
    let call = Log.LogClient(port.Current.Invoker).Follow(withTestTimeout ())

    member _.Send(request: FollowRequest) : Task = call.RequestStream.WriteAsync request

    member stream.Subscribe(id: uint64, table: string, position: FeedPosition, credit: uint32) : Task =
        let request = FollowRequest()
        request.Subscribe.Add(Subscribe(Id = id, From = ReplicationMessageMapper.ToRequest(table, position), Credit = credit))
        stream.Send request

    member _.Next() : Task<FollowResponse> =
        task {
            let! isOpen = call.ResponseStream.MoveNext CancellationToken.None
            Expect.isTrue isOpen "the stream is open"
            return call.ResponseStream.Current
        }

    member stream.NextUpdate() : Task<TableUpdate> =
        task {
            let! message = stream.Next()
            return Seq.exactlyOne message.Updates
        }

    interface IDisposable with
        member _.Dispose() =
            call.Dispose()
            port.Dispose()

/// Waits until a follower at this position of the table `default` needs a snapshot, or until it does not.
let untilNeedsSnapshot (isNeeded: bool) (node: Node) (position: FeedPosition) =
    until "the changelog is as the test needs it" (fun () ->
        task {
            use stream = new RawStream(node)
            do! stream.Subscribe(1UL, "default", position, 1u)
            let! update = stream.NextUpdate()
            return isNull update.Failure && update.Commands.IsEmpty = isNeeded
        })

/// Reads a table up to a revision, and returns the revisions that came.
let pullUpTo (client: ReplicationStreamClient) (table: string) (position: FeedPosition) (last: int64) : Task<int64 list> =
    task {
        use limit = new CancellationTokenSource(testTimeout)
        let items = client.PullTableChangesAsync(table, position, limit.Token).GetAsyncEnumerator()
        let revisions = ResizeArray<int64>()

        while not (revisions.Contains last) do
            let! isOpen = items.MoveNextAsync()
            Expect.isTrue isOpen "the subscription is open"

            match items.Current.Item with
            | :? FeedItem.Commands as commands -> revisions.AddRange(commands.Items |> Seq.map (fun command -> command.Revision))
            | _ -> ()

        do! items.DisposeAsync()
        return List.ofSeq revisions
    }

/// Carries one connection to the node, and its answers at 40 kB a second at most.
let proxySlowly (listener: Sockets.TcpListener) (node: Node) : Task =
    task {
        use! client = listener.AcceptTcpClientAsync()
        use upstream = new Sockets.TcpClient("127.0.0.1", node.Ports.Replication)
        let requests = client.GetStream().CopyToAsync(upstream.GetStream())
        let buffer = Array.zeroCreate<byte> 4000

        while not requests.IsCompleted do
            let! read = upstream.GetStream().ReadAsync(Memory buffer)
            do! client.GetStream().WriteAsync(ReadOnlyMemory(buffer, 0, read))
            do! sleep 100.
    }
