/// Which connections a node admits, displaces and refuses at its limit, and what that costs.
module Regatta.Node.Tests.ConnectionLimitTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Microsoft.AspNetCore.Connections
open Microsoft.AspNetCore.Http
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Regatta.Api.Transport
open Regatta.Node.Options
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Server

/// Counts how often a duration is computed. A search computes one for each connection or call that it examines.
type private CountingClock() =
    inherit FakeTimeProvider()
    member val Durations = 0 with get, set

    override clock.TimestampFrequency =
        clock.Durations <- clock.Durations + 1
        base.TimestampFrequency

/// A port without sockets.
type private Port(limit: int) =
    let clock = CountingClock()
    let port = ClientConnections(ListenerLimits(limit, 1L <<< 20, 10, 1000L), clock, NullLogger<_>.Instance)

    member _.Clock = clock
    member _.Connections = port
    member _.Wait(seconds: float) = clock.Advance(TimeSpan.FromSeconds seconds)

    member _.Connect() =
        let context = new DefaultConnectionContext()
        port.ServeAsync(context, fun _ -> TaskCompletionSource().Task) |> ignore
        nonNull (context.Features.Get<ClientConnection>())

    /// Whether the call is served.
    member _.Call(connection: ClientConnection, client: string, isAdministrator: bool) =
        try
            connection.LastCallAt <- port.NowTimestamp
            port.Limiter.Admit(connection, client, isAdministrator)
            true
        with :? ServerException ->
            false

    member this.Admits client = this.Call(this.Connect(), client, false)

    /// A new connection with an open call, and what ends that call.
    member this.Watch client =
        let connection, ended, http = this.Connect(), TaskCompletionSource(), DefaultHttpContext()
        Expect.isTrue (this.Call(connection, client, false)) "the watcher is admitted"
        http.Features.Set connection
        let call = CallMemoryTracker.WithTracking(null, (fun _ -> ended.Task), (fun _ error -> raise error)).Invoke http

        connection,
        fun () ->
            ended.SetResult()
            call.Wait()

    member this.Fill client = [ for _ in 1..limit -> this.Watch client ]

let private isClosed (connection: ClientConnection) = connection.Slot.State = ConnectionState.Closing
let private countClosed watchers = watchers |> List.filter (fst >> isClosed) |> List.length

let private refusal () =
    let port = Port 8
    let watchers = port.Fill "app"
    port.Wait 60.
    Expect.isFalse (port.Admits "app") "a newcomer is admitted"
    Expect.equal (countClosed watchers) 0 "watchers that were cut"

    let connection, endWatch = watchers[3]
    endWatch ()
    Expect.isFalse (port.Admits "app") "a connection whose call has just ended is displaced"
    port.Wait 1.
    Expect.isTrue (port.Admits "app") "an idle connection is displaced"
    Expect.equal (isClosed connection, countClosed watchers) (true, 1) "only that one is closed"

let private activeClient () =
    let port = Port 1
    let active = port.Connect()

    for _ in 1..10 do
        Expect.isTrue (port.Call(active, "app", false)) "the active client is served"
        port.Wait 0.6
        Expect.isFalse (port.Admits "app") "a newcomer displaces it"

let private blockedCall () =
    let port = Port 1
    let connection, http = port.Connect(), DefaultHttpContext()
    http.Features.Set connection

    let serve _ =
        port.Call(connection, "app", false) |> ignore
        port.Wait 60.
        Expect.isFalse (port.Admits "app") "a newcomer displaces it"
        Task.CompletedTask

    CallMemoryTracker.WithTracking(null, RequestDelegate serve, (fun _ error -> raise error)).Invoke(http).Wait()

let private unadmitted () =
    let port = Port 8
    let watchers = port.Fill "app"
    let silent = [ for _ in 1..100 -> port.Connect() ]
    Expect.equal (List.map isClosed silent) [ for number in 1..100 -> number <= 84 ] "the oldest are closed"
    Expect.equal (countClosed watchers) 0 "watchers that were cut"
    let administrators = [ for _ in 1..9 -> port.Call(port.Connect(), "root", true) ]
    Expect.equal administrators [ for number in 1..9 -> number <= 8 ] "administrators that are served"

let private fairShare () =
    let port = Port 100
    let watchers = port.Fill "hog"
    let others = [ for _ in 1..25 -> port.Watch "other" ]
    Expect.equal (countClosed watchers) 25 "connections that the hog has lost"
    Expect.isFalse (port.Admits "other") "the hog is still far above its share"
    Expect.isFalse (port.Admits "hog") "the hog takes a connection back"
    Expect.isTrue (port.Admits "third") "a third client lowers the share"
    Expect.equal (countClosed others) 0 "connections that the other client has lost"

let private smallShare () =
    let port = Port 8
    port.Fill "app" |> ignore
    Expect.isFalse (port.Admits "other") "a client that is four connections above its share loses one"

let private work () =
    let measure limit =
        let port = Port limit
        port.Fill "app" |> ignore
        port.Wait 60.
        // The first search passes each watcher once.
        port.Admits "app" |> ignore
        port.Clock.Durations <- 0

        for _ in 1..10 do
            port.Wait 1.
            port.Admits "app" |> ignore
            port.Connections.ForceReserve 1L
            Expect.isFalse (port.Connections.TryReserve(1L <<< 21)) "memory is short"

        port.Clock.Durations

    Expect.equal (measure 2000) (measure 20) "connections and calls examined"

let private gate () =
    let defaults = NodeOptions(OpenFiles = Regatta.Storage.OpenFileLimit 20_000L)
    let options = MemoryBudgets.ScaleToMemory(defaults, 768L <<< 20)
    let budgets = PortBudgets options
    Expect.isGreaterThanOrEqual budgets.Http.MaxConnections 5000 "connections of clients"

    let sockets (limits: ListenerLimits) =
        ConnectionLimiter(limits.MaxConnections, TimeProvider.System, NullLogger.Instance).SocketPermits.CurrentCount

    for configured in [ "0"; "1000000" ] do
        let settings = dict [ "data-dir", "unused"; "api.max-concurrent-connections", configured ]
        let budgets = PortBudgets(nonNull (OptionCatalog.Apply(options, settings).Options))
        Expect.isLessThanOrEqual (sockets budgets.Clients + sockets budgets.Replication) (options.OpenFiles.MaxConnections + 48) "sockets"

let private quietPorts () =
    let quiet =
        { new IConnectionListener with
            member _.EndPoint = Net.IPEndPoint(0L, 0)
            member _.AcceptAsync _ = ValueTask<ConnectionContext | null>(TaskCompletionSource<ConnectionContext | null>().Task)
            member _.UnbindAsync _ = ValueTask.CompletedTask
            member _.DisposeAsync() = ValueTask.CompletedTask }

    let sockets =
        { new IConnectionListenerFactory with
            member _.BindAsync(_, _) = ValueTask<IConnectionListener> quiet }

    use permits = new SemaphoreSlim(10)

    for _ in 1..20 do
        SocketLimitingTransport(sockets, permits).BindAsync(quiet.EndPoint).Result.AcceptAsync() |> ignore

    Expect.equal permits.CurrentCount 10 "sockets that a busy port can open"

let private fullNode (node: RunningNode) =
    task {
        use clients = new Clients(node.Node)
        let access = Access.AccessClient node.Clients.Invoker

        let identify who (headers: Metadata) =
            task {
                let! reply = access.CreateTokenAsync(CreateTokenRequest(Who = who), headers)
                let identified = Metadata()
                identified.Add("authorization", $"Bearer {reply.Token}")
                return identified
            }

        let! root = identify "root" (Metadata())
        let! _ = access.GrantAsync(AccessRule(Who = "root", Tables = "*", Admin = true), root)
        let! _ = access.GrantAsync(AccessRule(Who = "app", Tables = "t", Read = true), root)
        let! app = identify "app" root
        let connections = node.Clients :: [ for _ in 2..8 -> new Clients(node.Node) ]
        // Two names, so that none is far above its share.
        let watches = connections |> List.mapi (fun index connection -> connection.Kv.Watch(if index < 5 then root else app))

        for watch in watches do
            do!
                watch.RequestStream.WriteAsync(
                    WatchRequest(Create = CreateWatch(Table = Bytes.text "t", Key = Bytes.text "k", WatchId = 1L))
                )

            let! _ = watch.ResponseStream.MoveNext CancellationToken.None
            ()

        let get (headers: Metadata) =
            Status.ofCall (clients.Kv.RangeAsync(RangeRequest(Table = Bytes.text "t", Key = Bytes.text "k"), headers).ResponseAsync)

        let! refused = get app
        Expect.equal refused.StatusCode StatusCode.Unavailable "a newcomer"
        Expect.stringContains refused.Detail "limit of 8 connections" "the reason"
        let! stranger = get (Metadata())
        Expect.equal stranger.StatusCode StatusCode.Unauthenticated "a stranger needs no room"
        let! _ = clients.Health.CheckAsync(Grpc.Health.V1.HealthCheckRequest(), app)
        let! ready, _ = node.Rest "/readyz"
        Expect.equal ready 200 "a probe"

        use administrator = new Clients(node.Node)
        let! health = administrator.Site.HealthAsync(HealthRequest(), root)
        Expect.contains [ for finding in health.Sites[0].Findings -> finding.Kind ] HealthFinding.Types.Kind.LimitReached "status"
        let! top = administrator.Site.HotKeysAsync(HotKeysRequest(), root)
        let held = [ for client in top.Clients -> client.Client, client.Connections, client.Watches ]
        Expect.contains held ("app", 3u, 3u) "the connections and watches that top shows"
        Expect.exists node.Loggers.Entries _.Message.Contains("refused at the limit of 8 connections") "the log"
        let! _ = administrator.Kv.PutAsync(PutRequest(Table = Bytes.text "t", Key = Bytes.text "k"), root)

        for watch in watches do
            let! _ = watch.ResponseStream.MoveNext CancellationToken.None
            watch.Dispose()

        connections.Tail |> List.iter (fun connection -> (connection :> IDisposable).Dispose())
    }

let tests =
    testList
        "connection limit"
        [ testCase "a newcomer is refused while all connections have an open call, and displaces one that is idle" refusal
          testCase "a client that makes one call after another is not idle" activeClient
          testCase "a connection whose call has not yet given up its thread is not idle" blockedCall
          testCase "a flood of silent connections displaces only itself, and leaves room for administrators" unadmitted
          testCase "a client far above its fair share loses connections to others, and cannot take them back" fairShare
          testCase "a client with twice a small share keeps its connections" smallShare
          testCase "refusing a newcomer and searching for memory cost the same among 20 watchers and among 2,000" work
          testCase "ports that wait for a connection take no sockets from the others" quietPorts
          testCase "a node of 1 GiB with 20,000 files takes 5,000 connections, and no setting lets them take the tables' files" gate

          Nodes.test "a full node refuses a newcomer with the reason, serves probes and administrators, and reports it" (fun () ->
              Nodes.using [ "tables.names", "t"; "api.max-concurrent-connections", "8" ] fullNode) ]
