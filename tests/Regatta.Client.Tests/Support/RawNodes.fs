/// Fake nodes that end HTTP/2 connections in ways that no gRPC server does.
module RawNodes

open System
open System.IO
open System.Net
open System.Net.Sockets
open System.Threading.Tasks

/// How a node ends the one call that it gets.
type CallEnding =
    /// Says with its first bytes that it takes no call, as a node that stops at that moment.
    | GoesAway
    /// Accepts no byte of the request (the window is empty) and closes the connection when the call has started.
    | ClosesBeforeRequest
    /// Receives the request and closes the connection.
    | ClosesAfterRequest
    /// Receives the request and resets the stream with this error code.
    | Resets of byte

/// Implements as much HTTP/2 as one call needs.
type RawNode(callEnding: CallEnding) =
    let listener = new TcpListener(IPAddress.Loopback, 0)
    do listener.Start()
    let endpoint = string listener.LocalEndpoint

    // Frames: the length (3), the type, flags, the stream (4). Type 4 is settings, of which number 4 is the window that a call begins with; type 3 ends a stream, type 7 the connection.
    let settings = [| 0uy; 0uy; 0uy; 4uy; 0uy; 0uy; 0uy; 0uy; 0uy |]
    let noWindow = [| 0uy; 0uy; 6uy; 4uy; 0uy; 0uy; 0uy; 0uy; 0uy; 0uy; 4uy; 0uy; 0uy; 0uy; 0uy |]
    let goAway = Array.append [| 0uy; 0uy; 8uy; 7uy |] (Array.zeroCreate 13)
    let reset (call: byte array) code = Array.concat [ [| 0uy; 0uy; 4uy; 3uy; 0uy |]; call; [| 0uy; 0uy; 0uy; code |] ]

    /// Reads up to a frame of a type, and says of which stream it is.
    let rec readUntilFrame (frameType: byte) (stream: Stream) =
        task {
            let head = Array.zeroCreate 9
            do! stream.ReadExactlyAsync(head.AsMemory())
            let length = (int head[0] <<< 16) + (int head[1] <<< 8) + int head[2]
            do! stream.ReadExactlyAsync((Array.zeroCreate length).AsMemory())
            if head[3] = frameType then return head[5..] else return! readUntilFrame frameType stream
        }

    let serving =
        task {
            use! client = listener.AcceptSocketAsync()
            use stream = new NetworkStream(client)

            let greeting =
                match callEnding with
                | GoesAway -> Array.append settings goAway
                | ClosesBeforeRequest -> noWindow
                | ClosesAfterRequest
                | Resets _ -> settings

            if callEnding = GoesAway then listener.Stop()
            do! stream.WriteAsync(ReadOnlyMemory greeting)
            let preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
            do! stream.ReadExactlyAsync((Array.zeroCreate preface.Length).AsMemory())

            match callEnding with
            | GoesAway -> do! stream.CopyToAsync Stream.Null
            | Resets code ->
                let! call = readUntilFrame 0uy stream
                do! stream.WriteAsync(ReadOnlyMemory(reset call code))
                do! stream.CopyToAsync Stream.Null
            | ClosesAfterRequest ->
                let! _ = readUntilFrame 0uy stream
                ()
            | ClosesBeforeRequest ->
                let! _ = readUntilFrame 1uy stream
                ()
        }

    member _.Endpoint = endpoint
    /// Completes when the connection is over.
    member _.Served: Task = serving

    interface IDisposable with
        member _.Dispose() = listener.Stop()
