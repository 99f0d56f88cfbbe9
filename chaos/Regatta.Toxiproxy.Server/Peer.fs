namespace Regatta.Toxiproxy.Server

open System
open System.Net.Sockets
open System.Threading
open System.Threading.Tasks

/// The socket to one side of a connection. Broken connections are expected results, not exceptions. Thread-safe.
[<Sealed>]
type internal Peer(socket: Socket) =
    do socket.NoDelay <- true

    let gate = obj ()
    let mutable pending = 0
    let mutable closed = false
    let mutable resetsOnClose = false

    let tryBegin () =
        lock gate (fun () ->
            if not closed then pending <- pending + 1
            not closed)

    let finish () =
        lock gate (fun () ->
            pending <- pending - 1
            if closed && pending = 0 then socket.Dispose())

    /// Cancels running operations.
    let shutDown () =
        try
            socket.Shutdown SocketShutdown.Both
        with :? SocketException ->
            // The connection is broken, which also ends the operations.
            ()

    /// The number of bytes; 0 if the connection is broken or was closed here.
    let operateAsync (operation: unit -> ValueTask<int>) =
        task {
            if not (tryBegin ()) then
                return 0
            else
                try
                    try
                        let! length = operation ()
                        return if closed then 0 else length
                    with
                    | :? SocketException
                    | :? ObjectDisposedException -> return 0
                finally
                    finish ()
        }

    /// 0 if the stream has ended or is broken, or the socket was closed here.
    member _.ReceiveAsync(buffer: Memory<byte>) =
        operateAsync (fun () -> socket.ReceiveAsync(buffer, SocketFlags.None, CancellationToken.None))

    /// False if not all bytes could be sent.
    member _.SendAsync(bytes: ReadOnlyMemory<byte>) =
        task {
            let mutable rest = bytes
            let mutable broken = false

            while not (broken || rest.IsEmpty) do
                let next = rest
                let! sent = operateAsync (fun () -> socket.SendAsync(next, SocketFlags.None, CancellationToken.None))
                rest <- rest.Slice sent
                broken <- sent = 0

            return not broken
        }

    /// Makes the next close send an RST, which drops unsent data.
    member _.ResetOnClose() =
        lock gate (fun () ->
            if not closed then
                resetsOnClose <- true
                socket.LingerState <- LingerOption(true, 0))

    /// Closes the socket; sent data still arrives before the end. Idempotent.
    member _.Close() =
        lock gate (fun () ->
            if not closed then
                closed <- true

                // .NET sends an RST if a socket is disposed during an operation. That is only wanted after a reset; otherwise the last
                // operation disposes the socket.
                if resetsOnClose || pending = 0 then socket.Dispose() else shutDown ())
