/// What holds for both APIs and both roles of a site, because one server is under them.
module Regatta.Node.Tests.OneServerTests

open System
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Api.Messages
open Regatta.Protocol
open Regatta.Server
open Regatta.Testing

let private t = Bytes.text "t"

let private errorTables =
    testCase "every kind of error has a status in regatta.v1, and every specific kind has an entry in etcd's table" (fun () ->
        for kind in Enum.GetValues<ErrorKind>() do
            let error = ServerError(kind, "why")
            let code = (V1Errors.StatusOf error).StatusCode
            Expect.isTrue (code <> StatusCode.OK && Enum.IsDefined code) $"{kind} has the code {code}"
            Expect.equal (string code) (string error.GeneralKind) $"the code of {kind}"
            Expect.equal (EtcdErrors.StatusByKind.ContainsKey kind) (kind <> error.GeneralKind) $"{kind} in etcd's table"
            let read = V1Errors.FromRpcException(V1Errors.ToRpcException(error.With("name", "value")))
            Expect.equal (read.Kind, read.Message, read.Metadata["name"]) (kind, "why", "value") "at another site"
            // Clients repeat a call that ends so.
            if (EtcdErrors.StatusOf error).StatusCode = StatusCode.Unavailable then
                Expect.contains
                    [ ErrorKind.Unavailable; ErrorKind.NotFound ]
                    error.GeneralKind
                    $"{kind} must mean that nothing was written")

let private reasons =
    testCase "the reasons that clients name are those of the server, and damaged details give no reason" (fun () ->
        for field in typeof<Channels.ErrorReasons>.GetFields() do
            Expect.equal (string (field.GetValue null)) (V1Errors.ReasonOf(Enum.Parse<ErrorKind> field.Name)) field.Name

        let trailers = Metadata()
        trailers.Add("grpc-status-details-bin", [| 255uy |])
        Expect.equal (Channels.ErrorDetails.Of(RpcException(Status.DefaultCancelled, trailers)).Reason) "" "damaged")

let private forwardedTxn =
    testCase "a transaction of regatta.v1 reaches the leader site as its client has sent it" (fun () ->
        let key, last = Bytes.text "k", Bytes.text "l"
        let result = enum<Mvcc.Compare.Types.CompareResult>
        let sent = V1.TxnRequest(Table = t)

        sent.Compare.AddRange
            [ Mvcc.Compare(Key = key, Target = Mvcc.Compare.Types.CompareTarget.Value)
              Mvcc.Compare(Key = key, Target = Mvcc.Compare.Types.CompareTarget.Value, Value = ByteString.Empty, Result = result 3)
              Mvcc.Compare(Key = key, RangeEnd = last, Target = Mvcc.Compare.Types.CompareTarget.Version, Version = 2L, Result = result 1)
              Mvcc.Compare(Key = key, RangeEnd = Bytes.zero, Target = Mvcc.Compare.Types.CompareTarget.Create, CreateRevision = 0L)
              Mvcc.Compare(Key = key, Target = Mvcc.Compare.Types.CompareTarget.Mod, ModRevision = 4L, Result = result 2) ]

        sent.Success.AddRange
            [ Mvcc.RequestOp(RequestPut = Mvcc.RequestOp.Types.Put(Key = key, Value = last, PrevKv = true))
              Mvcc.RequestOp(RequestRange = Mvcc.RequestOp.Types.Range(Key = key, RangeEnd = Bytes.zero, Limit = 3L, KeysOnly = true))
              Mvcc.RequestOp(RequestRange = Mvcc.RequestOp.Types.Range(Key = key, CountOnly = true)) ]

        sent.Failure.AddRange
            [ Mvcc.RequestOp(RequestDeleteRange = Mvcc.RequestOp.Types.DeleteRange(Key = key, RangeEnd = last, PrevKv = true))
              Mvcc.RequestOp(RequestDeleteRange = Mvcc.RequestOp.Types.DeleteRange(Key = key, Count = true)) ]

        Expect.equal (V1RequestMapper.ToRequest(t, V1RequestMapper.ToCommand sent)) sent "the forwarded request")

let private forwardedRange =
    testCase "a range of regatta.v1 reaches the leader site with all its fields" (fun () ->
        let sent =
            V1.RangeRequest(
                Table = t,
                Key = Bytes.text "k",
                RangeEnd = Bytes.zero,
                Limit = 2L,
                KeysOnly = true,
                CountOnly = true,
                Revision = 3UL,
                MinRevision = 4UL,
                MinModRevision = 5L,
                MaxModRevision = 6L,
                MinCreateRevision = 7L,
                MaxCreateRevision = 8L,
                Consistency = V1.Consistency.Global,
                Linearizable = true
            )

        Expect.equal (V1RequestMapper.ToRequest(t, V1RequestMapper.ToQuery sent, 4L)) sent "the forwarded request")

let private bearerHeaders (node: RunningNode) headers identity =
    task {
        let! token =
            V1Ext.Access.AccessClient(node.Clients.Invoker).CreateTokenAsync(V1Ext.CreateTokenRequest(Who = identity), headers = headers)

        let metadata = Metadata()
        metadata.Add("authorization", $"Bearer {token.Token}")
        return metadata
    }

let private lapsedWaiter =
    Nodes.test "a caller whose token is deleted while it waits for a lock is refused, and does not block the queue" (fun () ->
        Nodes.using [ "etcd.listen", "0=t" ] (fun node ->
            task {
                let access, locks = V1Ext.Access.AccessClient node.Clients.Invoker, Etcd.Lock.LockClient node.Clients.Etcd
                let! root = bearerHeaders node (Metadata()) "root"
                let! _ = access.GrantAsync(V1Ext.AccessRule(Who = "root", Tables = "*", Admin = true), root)
                let! _ = access.GrantAsync(V1Ext.AccessRule(Who = "waiter", Tables = "t", Read = true, Write = true), root)
                let! waiter = bearerHeaders node root "waiter"
                let! held = locks.LockAsync(Etcd.LockRequest(Name = Bytes.text "l"), root)
                let waiting = locks.LockAsync(Etcd.LockRequest(Name = Bytes.text "l"), waiter).ResponseAsync

                let queued =
                    V1.RangeRequest(
                        Table = t,
                        Key = Bytes.text "l/",
                        RangeEnd = Bytes.text "l0",
                        MinRevision = uint64 held.Header.Revision + 1UL
                    )

                let! _ = node.Clients.Kv.RangeAsync(queued, root, Nullable(DateTime.UtcNow + Nodes.testTimeout))
                let! _ = access.DeleteTokensAsync(V1Ext.DeleteTokensRequest(Who = "waiter"), root)
                let! _ = locks.UnlockAsync(Etcd.UnlockRequest(Key = held.Key), root)
                let! status = Status.ofCall waiting
                Expect.equal status.StatusCode StatusCode.Unauthenticated status.Detail
                let! left = node.Clients.Kv.RangeAsync(queued, root)
                Expect.isEmpty left.Kvs "the queue"
            }))

let private addedNode =
    testAsync "a node that joins the site later is asked for its freshness watermarks" {
        let nodes, requests = ResizeArray [ 1L ], ResizeArray()

        let link =
            { new Regatta.Tables.ISitePeerRpc with
                member _.Nodes = Collections.Immutable.ImmutableArray.CreateRange nodes
                member _.UnreachableNodeDescriptions = Collections.Immutable.ImmutableArray.Empty
                member _.GetAddress _ = ""
                member _.SetHandler _ = ()

                member _.CallAsync(node, _, _) =
                    requests.Add node
                    Task.FromResult ReadOnlyMemory.Empty }

        let time = TimeProvider.System
        let messages = Replication.Staleness.WatermarkMessages(Catalogue.ServedTables(), Guid.Empty, time)

        let probe =
            Replication.Staleness.PeerWatermarkProbe(Peers.PeerRpcClient(link, Options.ServerOptions(), time), messages, time)

        nodes.Add 2L
        do! probe.ProbeAllAsync((fun _ -> true), Nodes.testTimeout, Threading.CancellationToken.None) |> Async.AwaitTask
        Expect.sequenceEqual requests [ 2L ] "the nodes that were asked"
    }

/// One API's put of a key, a value and a lease; it returns the revision and the value before.
type private Put = RunningNode -> Metadata -> string -> ByteString -> int64 -> Task<int64 * string>

let private nativePut: Put =
    fun node headers key value lease ->
        task {
            let request = V1.PutRequest(Table = t, Key = Bytes.text key, Value = value, Lease = lease, PrevKv = true)
            let! reply = node.Clients.Kv.PutAsync(request, headers)
            return int64 reply.Header.Revision, (if isNull reply.PrevKv then "" else reply.PrevKv.Value.ToStringUtf8())
        }

let private etcdPut: Put =
    fun node headers key value lease ->
        task {
            let request = Etcd.PutRequest(Key = Bytes.text key, Value = value, Lease = lease, PrevKv = true)
            let! reply = Etcd.KV.KVClient(node.Clients.Etcd).PutAsync(request, headers)
            return reply.Header.Revision, (if isNull reply.PrevKv then "" else reply.PrevKv.Value.ToStringUtf8())
        }

let private puts =
    Nodes.test "a put is authorized, limited, signed and applied alike by both APIs, at both sites, with and without a lease" (fun () ->
        task {
            use leaderDir = new TempDirectory()
            use followerDir = new TempDirectory()
            use! leader = Nodes.start leaderDir.Path [ "etcd.listen", "0=t"; "limits.max-value-bytes", "100" ]
            let access = V1Ext.Access.AccessClient leader.Clients.Invoker
            let! root = bearerHeaders leader (Metadata()) "root"
            let! _ = access.GrantAsync(V1Ext.AccessRule(Who = "root", Tables = "*", Admin = true), root)
            let! _ = access.GrantAsync(V1Ext.AccessRule(Who = "*", Tables = "t", Read = true), root)
            use! follower = Followers.start followerDir.Path (string leader.Node.ReplicationAddress) [ "etcd.listen", "0=t" ]
            let! _ = Followers.read follower "t" "none" 0UL

            let! granted =
                V1Ext.Leases.LeasesClient(follower.Clients.Invoker).GrantAsync(V1Ext.GrantLeaseRequest(Table = t, TtlSeconds = 600L), root)

            let mutable before = 1L, ""

            for site, node in [ "leader", leader; "follower", follower ] do
                for api, put, tooLarge, noLease, anonymous in
                    [ "regatta.v1",
                      nativePut,
                      (StatusCode.FailedPrecondition, "value has 101 bytes"),
                      "there is no such lease",
                      (StatusCode.Unauthenticated, "identify yourself")
                      "etcd",
                      etcdPut,
                      (StatusCode.InvalidArgument, "etcdserver: request is too large"),
                      "etcdserver: requested lease not found",
                      (StatusCode.InvalidArgument, "etcdserver: user name is empty") ] do
                    let refused headers value lease (code, text: string) =
                        task {
                            let! status = Status.ofCall (put node headers "k" value lease)
                            Expect.equal status.StatusCode code $"{api} at the {site} site: {status.Detail}"
                            Expect.stringContains status.Detail text $"{api} at the {site} site"
                        }

                    do! refused root ByteString.Empty 7L (StatusCode.NotFound, noLease)
                    let! noKey = Status.ofCall (put node root "" ByteString.Empty granted.Id)
                    Expect.equal noKey.StatusCode StatusCode.InvalidArgument $"{api} at the {site} site: {noKey.Detail}"

                    for lease in [ 0L; granted.Id ] do
                        let value = $"{api} at the {site} site with lease {lease}"
                        do! refused (Metadata()) ByteString.Empty lease anonymous
                        do! refused root (Bytes.ofLength 101) lease tooLarge
                        let! written = put node root "k" (Bytes.text value) lease
                        Expect.equal written (fst before + 1L, snd before) $"{value}: the next revision, and the value before"
                        before <- fst written, value
                        let! read = node.Clients.Kv.RangeAsync(V1.RangeRequest(Table = t, Key = Bytes.text "k"))
                        Expect.equal (read.Kvs[0].Value.ToStringUtf8(), read.Kvs[0].Lease) (value, lease) "read at once at the same node"

            use history =
                V1Ext.History.HistoryClient(leader.Clients.Invoker).Key(V1Ext.KeyHistoryRequest(Table = t, Key = Bytes.text "k"))

            let authors = ResizeArray()

            while! history.ResponseStream.MoveNext Threading.CancellationToken.None do
                authors.AddRange(history.ResponseStream.Current.Changes |> Seq.map _.Author)

            Expect.sequenceEqual authors (List.replicate 8 "root") "the authors"
        })

let private limitsWithTtl =
    Nodes.test "a put with a time to live at a follower site has the leader site's limits" (fun () ->
        task {
            use leaderDir = new TempDirectory()
            use followerDir = new TempDirectory()
            use! leader = Nodes.start leaderDir.Path [ "etcd.listen", "0=t"; "limits.max-value-bytes", "100" ]
            use! follower = Followers.start followerDir.Path (string leader.Node.ReplicationAddress) [ "limits.max-value-bytes", "10" ]
            let! _ = Followers.read follower "t" "none" 0UL

            let put bytes =
                task {
                    let request = V1.PutRequest(Table = t, Key = Bytes.text "k", Value = Bytes.ofLength bytes, TtlSeconds = 600L)
                    return! follower.Clients.Kv.PutAsync request
                }

            let! _ = put 100
            let! status = Status.ofCall (put 101)
            Expect.stringContains status.Detail "value has 101 bytes" "above the leader site's limit"
        })

let tests =
    testList "one server" [ errorTables; reasons; forwardedTxn; forwardedRange; lapsedWaiter; addedNode; puts; limitsWithTtl ]
