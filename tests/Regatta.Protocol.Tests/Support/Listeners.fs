/// Real sockets whose far end the test plays, and a clock that only the test moves.
module Listeners

open System
open System.Collections.Immutable
open System.Net
open System.Net.Sockets
open System.Text
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Microsoft.Extensions.Time.Testing
open Regatta.Protocol.Channels
open Regatta.Protocol.V1
open Regatta.Security.Connections

let noCancel = CancellationToken.None
let phaseTimeout = TimeSpan.FromSeconds 3.

/// Fails instead of hanging.
let case name (body: unit -> Task<unit>) = taskCase name (fun () -> body().WaitAsync(TimeSpan.FromMinutes 2.))

type Clock() =
    inherit FakeTimeProvider()
    let timers = System.Threading.Channels.Channel.CreateUnbounded<TimeSpan>()

    override _.CreateTimer(callback, state, due, period) =
        let timer = base.CreateTimer(callback, state, due, period)
        timers.Writer.TryWrite due |> ignore
        timer

    /// Waits until a timer of this length has been set, and lets it expire.
    member clock.Expire(length: TimeSpan) =
        task {
            let mutable isSet = false

            while not isSet do
                let! due = timers.Reader.ReadAsync()
                isSet <- due = length

            clock.Advance length
        }

let listenAt (address: IPAddress) (port: int) =
    let listener = new TcpListener(address, port)
    listener.Start()
    listener

let listen () = listenAt IPAddress.Loopback 0
let portOf (listener: TcpListener) = (listener.LocalEndpoint :?> IPEndPoint).Port

/// Empty once the other side has closed the connection.
let receive (socket: Socket) =
    task {
        let buffer = Array.zeroCreate<byte> 8192
        let! length = socket.ReceiveAsync(Memory buffer, noCancel)
        return Encoding.Latin1.GetString(buffer, 0, length)
    }

let send (socket: Socket) (text: string) = socket.Send(Encoding.Latin1.GetBytes text) |> ignore

let internal resolvingTo (addresses: IPAddress list) =
    HostNameResolver((fun _ -> Task.FromResult(Array.ofList addresses)), TimeProvider.System)

let failureOf (connecting: Task) =
    task {
        try
            do! connecting
            return "connected"
        with :? ConnectException as e ->
            return e.Message
    }

/// Why a gRPC call was never sent.
let internal callFailure (clock: Clock) (proxy: HttpsProxy | null) (url: string) =
    let settings =
        ChannelSettings(
            ConnectTimeout = phaseTimeout,
            PingDelay = phaseTimeout,
            PingTimeout = phaseTimeout,
            MaxReceiveBytes = Nullable(),
            Clock = clock,
            ProxySelector = fun _ -> proxy
        )

    task {
        use channels = new ChannelSet(ImmutableArray.Create(Uri url), settings)

        try
            let! _ = KV.KVClient(channels.Current.Invoker).PutAsync(PutRequest())
            return "answered"
        with :? RpcException as e ->
            Expect.isTrue (BrokenCall.NeverSent e) "the write may go to another node"
            return nonNull (BrokenCall.Cause e)
    }
