/// When an open connection counts as dead.
module KeepAlives

open System
open System.Collections.Immutable
open System.Net.Sockets
open Expecto
open Grpc.Core
open Listeners
open Regatta.Protocol.Channels
open Regatta.Protocol.V1

let private settings (seconds: float) =
    let limit = TimeSpan.FromSeconds seconds

    ChannelSettings(
        ConnectTimeout = TimeSpan.FromMinutes 1.,
        PingDelay = limit,
        PingTimeout = limit,
        MaxReceiveBytes = Nullable(),
        Clock = TimeProvider.System
    )

/// Runs `step` before each second, with the client's and the server's socket. Returns the second in which the connection is closed.
let private closedAt (step: int -> DeadConnectionDetector -> Socket * Socket -> unit) =
    use listener = listen ()
    listener.Server.ReceiveBufferSize <- 65_536
    use client = new Socket(SocketType.Stream, ProtocolType.Tcp)
    client.Connect listener.LocalEndpoint
    use server = listener.AcceptSocket()
    let clock = Clock()
    use keepAlive = new DeadConnectionDetector(client, settings 4., clock)

    [ 1..200 ]
    |> List.find (fun second ->
        step second keepAlive (client, server)
        clock.Advance(TimeSpan.FromSeconds 1.)
        not client.Connected)

let private frozen () =
    let second =
        closedAt (fun _ keepAlive (client, _) ->
            keepAlive.RecordWrite()
            send client "request")

    Expect.equal second 8 "the second"

let private download () =
    let second = closedAt (fun second keepAlive _ -> if second <= 30 then keepAlive.RecordRead() else keepAlive.RecordWrite())
    Expect.equal second 38 "the second"

let private upload () =
    Regatta.Testing.Needs.linux "TCP_INFO"

    let second =
        closedAt (fun second keepAlive (client, server) ->
            if second = 1 then
                keepAlive.RecordWrite()
                client.SendAsync(ArraySegment(Array.zeroCreate<byte> 32_000_000)) |> ignore

            use reading = new NetworkStream(server)
            if second <= 30 then reading.ReadExactly(Array.zeroCreate<byte> 500_000, 0, 500_000))

    Expect.isTrue (second > 30 && second < 88) $"closed in second {second}"

/// Runs `step` before each of six seconds. Returns the seconds in which the detector reports that an answer is overdue.
let private overdueAt (step: int -> DeadConnectionDetector -> unit) =
    use socket = new Socket(SocketType.Stream, ProtocolType.Tcp)
    let clock, seconds = Clock(), ResizeArray()
    let start = clock.GetTimestamp()
    let record _ isOverdue = if isOverdue then seconds.Add(int (clock.GetElapsedTime start).TotalSeconds)
    use keepAlive = new DeadConnectionDetector(socket, settings 4., clock, OnIdle = IdleConnectionCallback record)

    for second in 1..6 do
        step second keepAlive
        clock.Advance(TimeSpan.FromSeconds 1.)

    List.ofSeq seconds

let private overdue () =
    let requestAfterReply (keepAlive: DeadConnectionDetector) =
        keepAlive.RecordRead()
        keepAlive.RecordWrite()

    Expect.equal (overdueAt (fun second keepAlive -> if second = 3 then keepAlive.RecordWrite())) [ 4; 5; 6 ] "after a pause"
    Expect.equal (overdueAt (fun second keepAlive -> if second <= 3 then requestAfterReply keepAlive)) [ 4; 5; 6 ] "after a download"
    Expect.isEmpty (overdueAt (fun _ _ -> ())) "without requests"

/// The server answers the preface, and nothing else.
let private silentServer () =
    task {
        use listener = listen ()
        use channels = new ChannelSet(ImmutableArray.Create(Uri $"http://127.0.0.1:{portOf listener}"), settings 1.)
        use call = KV.KVClient(channels.Current.Invoker).PutAsync(PutRequest(), deadline = Nullable(DateTime.UtcNow.AddMinutes 1.))
        use! server = listener.AcceptSocketAsync()
        send server "\000\000\000\004\000\000\000\000\000"

        try
            let! _ = call.ResponseAsync
            failtest "answered"
        with :? RpcException as e ->
            Expect.equal (e.StatusCode, BrokenCall.Broke e, BrokenCall.NeverSent e) (StatusCode.Unavailable, true, false) $"{e}"
            Expect.equal (string (BrokenCall.Cause e)) "connection timed out" "the cause"
    }

let tests =
    testList
        "keep-alive closes a connection"
        [ testCase "to a frozen server whose kernel acknowledges requests" frozen
          testCase "only after a slow download has stopped" download
          testCase "only after a slow upload has stopped" upload
          testCase "that gets no pings only after the server's own ping is overdue" (fun () ->
              Expect.equal (closedAt (fun _ _ _ -> ())) 88 "the second")
          testCase "only after it has reported a request without an answer" overdue
          case "of a channel, and its calls fail with an unknown outcome" silentServer ]
