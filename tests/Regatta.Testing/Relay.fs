namespace Regatta.Testing

open System
open System.Collections.Generic
open System.IO
open System.Net
open System.Net.Sockets
open System.Threading
open System.Threading.Tasks

/// A relay on loopback that can be closed, opened again, paused, delayed, and cut after a number of bytes.
type Relay() =
    let listener = new TcpListener(IPAddress.Loopback, 0)
    let stop = new CancellationTokenSource()
    let gate = obj ()
    let connections = HashSet<TcpClient>()
    // Read and changed under the gate: a connection is among the open ones, or its way is closed.
    let mutable target: int option = None
    let mutable cutAfter: (unit -> int) option = None
    let mutable maxFrameBytes: int option = None
    let mutable downstreamBytes = 0L
    let mutable latency = TimeSpan.Zero
    let mutable acceptedCount = 0
    let pauses = Dictionary<TcpClient, Task>()

    let close (client: TcpClient) =
        lock gate (fun () -> connections.Remove client |> ignore)
        client.Dispose()

    /// Writes the bytes when the latency has passed and the write before is done. Reading goes on meanwhile, so the latency does not add up.
    let writeDelayed (sink: TcpClient) (bytes: byte array) (before: Task) : Task =
        let arrives = Task.Delay(latency, TimeProvider.System, stop.Token)

        task {
            do! arrives
            do! before
            do! sink.GetStream().WriteAsync(ReadOnlyMemory bytes, stop.Token)
        }

    /// Reads an HTTP/2 frame, and shortens it to the limit. Returns its size, and whether it is whole.
    let readFrame (source: TcpClient) (buffer: byte array) (limit: int) =
        task {
            do! source.GetStream().ReadExactlyAsync(Memory(buffer, 0, 9), stop.Token)
            let length = int buffer[1] * 256 + int buffer[2]
            let kept = min length limit
            do! source.GetStream().ReadExactlyAsync(Memory(buffer, 9, kept), stop.Token)
            buffer[1] <- byte (kept / 256)
            buffer[2] <- byte kept
            return 9 + kept, kept = length
        }

    /// One direction, until it ends, or the bytes that it may carry are used up.
    let copy (source: TcpClient) (sink: TcpClient) (maxBytes: int) (frameLimit: int option) (count: int -> unit) =
        task {
            let buffer = Array.zeroCreate 65_536
            let mutable remaining = maxBytes
            let mutable running = true
            let mutable written = Task.CompletedTask

            try
                while running do
                    let! read, isWhole =
                        match frameLimit with
                        | Some limit -> readFrame source buffer limit
                        | None ->
                            task {
                                let! read = source.GetStream().ReadAsync(Memory buffer, stop.Token)
                                return read, true
                            }

                    do! lock gate (fun () -> pauses.GetValueOrDefault(source, Task.CompletedTask))
                    let length = min read remaining
                    remaining <- remaining - length
                    running <- length > 0 && remaining > 0 && isWhole

                    if latency = TimeSpan.Zero then
                        do! written
                        do! sink.GetStream().WriteAsync(ReadOnlyMemory(buffer, 0, length), stop.Token)
                    else
                        written <- writeDelayed sink (Array.sub buffer 0 length) written

                    count length

                do! written
            with
            | :? IOException
            | :? InvalidOperationException
            | :? OperationCanceledException -> ()

            close source
            close sink
        }

    let serve (client: TcpClient) =
        task {
            let upstream = new TcpClient(NoDelay = true)
            client.NoDelay <- true

            let targetPort =
                lock gate (fun () ->
                    acceptedCount <- acceptedCount + 1

                    if target.IsSome then
                        connections.Add client |> ignore
                        connections.Add upstream |> ignore

                    target)

            match targetPort with
            | None ->
                client.Dispose()
                upstream.Dispose()
            | Some port ->
                try
                    do! upstream.ConnectAsync(IPAddress.Loopback, port, stop.Token)
                    let maxBytes = cutAfter |> Option.map (fun nextLimit -> nextLimit ()) |> Option.defaultValue Int32.MaxValue
                    let countBytes (length: int) = Interlocked.Add(&downstreamBytes, int64 length) |> ignore

                    let! _ =
                        Task.WhenAll
                            [| copy client upstream Int32.MaxValue None ignore; copy upstream client maxBytes maxFrameBytes countBytes |]

                    ()
                with
                | :? SocketException
                | :? ObjectDisposedException
                | :? OperationCanceledException ->
                    close client
                    close upstream
        }

    let acceptLoop =
        listener.Start()

        task {
            try
                while true do
                    let! client = listener.AcceptTcpClientAsync stop.Token
                    serve client |> ignore
            with
            | :? OperationCanceledException
            | :? SocketException
            // The listener was stopped between two connections.
            | :? InvalidOperationException -> ()
        }

    member _.Address = $"http://127.0.0.1:{(listener.LocalEndpoint :?> IPEndPoint).Port}"

    /// Connections that are there stay.
    member _.ForwardTo(port: int option) = lock gate (fun () -> target <- port)

    /// The connections that are open now forward nothing until the task completes, and are not reset. New ones work.
    member _.PauseUntil(resumed: Task) =
        lock gate (fun () ->
            for client in connections do
                pauses[client] <- resumed.WaitAsync stop.Token)

    /// The connections so far, also those that were refused.
    member _.AcceptedCount = lock gate (fun () -> acceptedCount)

    /// The delay in each direction from now on; a round trip takes twice as long.
    member _.Delay(oneWay: TimeSpan) = latency <- oneWay

    /// Cuts each new connection after this number of bytes towards the client.
    member _.CutAfter(nextLimit: (unit -> int) option) = cutAfter <- nextLimit

    /// Cuts each new connection in the first HTTP/2 frame towards the client that is longer than this. Does not work with TLS.
    member _.CutFramesAbove(bytes: int option) = maxFrameBytes <- bytes

    /// Cuts each connection after a random number of bytes below the limit. Connections run on separate threads, so each has its own random
    /// generator.
    member relay.CutAtRandom(seeds: Random, limit: int) =
        let rng = Random(seeds.Next())
        relay.CutAfter(Some(fun () -> lock rng (fun () -> rng.Next(1, limit))))

    /// Bytes that came back so far, over all connections.
    member _.DownstreamBytes = Interlocked.Read &downstreamBytes

    member _.ResetConnections() =
        for client in lock gate (fun () -> List.ofSeq connections) do
            close client

    /// Refuses connections until ForwardTo is called.
    member relay.Close() =
        relay.ForwardTo None
        relay.ResetConnections()

    interface IAsyncDisposable with
        member relay.DisposeAsync() =
            ValueTask(
                task {
                    do! stop.CancelAsync()
                    listener.Stop()
                    relay.ResetConnections()
                    do! acceptLoop
                    stop.Dispose()
                }
            )
