/// Fake nodes with configurable answers, and the service that asks them.
module internal Regatta.Node.Tests.FakeNodes

open System
open System.Collections.Immutable
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Primitives
open Regatta.Api.Messages
open Regatta.Api.Transport
open Regatta.Api.V1
open Regatta.Server
open Regatta.Server.Operations.Admin
open Regatta.Server.Peers
open Regatta.Core

/// A call that came without a connection.
type DirectCall(deadline: DateTime, cancelled: CancellationToken) =
    inherit ServerCallContext()
    let state = dict [ "__HttpContext" :> obj, Microsoft.AspNetCore.Http.DefaultHttpContext() :> obj ]
    override _.MethodCore = "/regatta.v1ext.Site/Direct"
    override _.HostCore = "localhost"
    override _.PeerCore = "nobody"
    override _.DeadlineCore = deadline
    override _.RequestHeadersCore = Metadata()
    override _.CancellationTokenCore = cancelled
    override _.ResponseTrailersCore = Metadata()
    override _.UserStateCore = state
    override _.AuthContextCore = AuthContext(null, Collections.Generic.Dictionary())

    override _.StatusCore
        with get () = Status.DefaultSuccess
        and set _ = ()

    override _.WriteOptionsCore
        with get () = WriteOptions()
        and set _ = ()

    override _.WriteResponseHeadersAsyncCore _ = Task.CompletedTask
    override _.CreatePropagationTokenCore _ = failtest "not asked for"

/// A call with a token that identifies nobody, as a port begins it. It is allowed while there are no rules.
let directUntil deadline =
    let context = DirectCall(deadline, CancellationToken.None)
    context.GetHttpContext().Request.Headers.Authorization <- StringValues "bearer none"

    let port = ClientConnections(ListenerLimits(10, 1L <<< 30, 10, 1L <<< 20), TimeProvider.System, NullLogger<_>.Instance)
    let connection = ClientConnection(port, new Microsoft.AspNetCore.Connections.DefaultConnectionContext())
    let memory = CallMemoryTracker(connection, context.GetHttpContext(), IO.Pipelines.PipeReader.Create IO.Stream.Null)
    context.GetHttpContext().Features.Set<Microsoft.AspNetCore.Http.Features.IRequestBodyPipeFeature> memory
    let statistics = GrpcCallMetrics(new Diagnostics.Metrics.Meter "Test")

    IncomingGrpcCall(PortCallPolicy(CallGuard(statistics, NullLogger<CallGuard>.Instance), Func<_, _> V1Errors.StatusOf), context)
    |> ignore

    context

let direct () = directUntil DateTime.MaxValue

type HashHandler = int64 -> int64 -> CancellationToken -> Task<ReplicaHashes>

/// Three fake nodes with configurable answers.
type ThreeNodes(hash: HashHandler, chain: HashHandler, move: int64 -> CancellationToken -> Task<ServerError | null>) =
    interface INodeAdminClient with
        member _.GetRevisionAtAsync(_, _, _, _) = raise (NotSupportedException())
        member _.Members = ImmutableArray.Create(1L, 2L, 3L)
        member _.HashAsync(node, _, revision, deadline) = hash node revision deadline
        member _.GetChainHashAsync(node, _, revision, deadline) = chain node revision deadline
        member _.MoveLeaderAsync(_, node, deadline) = move node deadline
        member _.DescribeAsync(_, _) = failtest "not asked for"
        member _.GetMaxTablesAsync(_, _) = failtest "not asked for"

let serviceOf (site: INodeAdminClient) (node: RunningNode) =
    node.CreateService<SiteService>(node.CreateService<TableMaintenance>(site, ReplicaHashComparison(site, TimeProvider.System)))

let noMove _ _ : Task<ServerError | null> = failtest "not asked for"
let noHash _ _ _ : Task<ReplicaHashes> = failtest "not asked for"
let service hash move = serviceOf (ThreeNodes(hash, noHash, move))
let hashing hash chain = serviceOf (ThreeNodes(hash, chain, noMove))
let content (number: int64) = Nullable(TableHash(UInt128.op_Implicit (uint64 number)))
let chain (number: int64) = ChainHash(UInt128.op_Implicit (uint64 number))

let untilCancelled (token: CancellationToken) =
    task {
        let cancelled = TaskCompletionSource()
        use _ = token.Register(fun () -> cancelled.TrySetCanceled token |> ignore)
        do! cancelled.Task
    }
