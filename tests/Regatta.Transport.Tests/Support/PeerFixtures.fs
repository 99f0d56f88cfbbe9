module Regatta.Transport.Tests.PeerFixtures

open System
open System.Buffers
open System.Collections.Concurrent
open System.Collections.Generic
open System.Collections.Immutable
open System.IO
open System.Net
open System.Net.Sockets
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging
open Regatta.Security
open Regatta.Security.Connections
open Regatta.Transport
open Regatta.Testing.TaskFixtures

/// A log that remembers warnings, and lets a test wait for one.
type WarningLog() =
    let warnings = ConcurrentQueue<string>()
    let mutable added = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)
    member _.Warnings = List.ofSeq warnings
    member log.Matching(text: string) = log.Warnings |> List.filter _.Contains(text)

    /// Completes when a warning with this text is there.
    member log.WaitFor(text: string) =
        task {
            let mutable next = Volatile.Read(&added).Task

            while List.isEmpty (log.Matching text) do
                do! await next
                next <- Volatile.Read(&added).Task
        }

    member private _.Add(line: string) =
        warnings.Enqueue line
        Interlocked.Exchange(&added, TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)).SetResult()

    interface ILoggerFactory with
        member _.AddProvider _ = ()
        member _.Dispose() = ()

        member log.CreateLogger(category: string) =
            { new ILogger with
                member _.BeginScope _ = null
                member _.IsEnabled level = level >= LogLevel.Warning && category = string typeof<PeerNetwork>.FullName

                member logger.Log(level, _, state, cause, format) = if logger.IsEnabled level then log.Add(format.Invoke(state, cause)) }

let handler (serve: int64 -> PeerMethod -> byte array -> CancellationToken -> Task<byte array>) =
    { new IPeerHandler with
        member _.HandleAsync(_, group, method, request, token) =
            ValueTask<ReadOnlyMemory<byte>>(
                task {
                    let! reply = serve group method (request.ToArray()) token
                    return ReadOnlyMemory reply
                }
            ) }

let echo = handler (fun _ _ request _ -> Task.FromResult request)

/// Answers calls of one group only; the others end when their connection does.
let silentExcept (answered: int64) =
    handler (fun group _ request token ->
        task {
            if group <> answered then do! Task.Delay(Timeout.InfiniteTimeSpan, TimeProvider.System, token)

            return request
        })

/// What the nodes of a test may differ in.
[<NoComparison; NoEquality>]
type SiteConfig =
    {
        Name: int64 -> string
        Engine: int64 -> string
        /// None: the node's disk is empty.
        Key: int64 -> SiteKey option
        /// None: connections have no TLS.
        Certificates: int64 -> CertificateStore option
        Members: int64 -> int64 list
        GroupBytes: int
        MessageBytes: int
        Time: TimeProvider
    }

/// What the members of the site with this number know.
let keyOf (site: int) =
    let id number = Guid(site, int16 number, 1s, Array.zeroCreate 8)

    match SiteKey.Derive(id 0, ImmutableArray.Create(id 1, id 2)) with
    | null -> failwith "a founded site has a key"
    | key -> key

let defaultConfig ids =
    { Name = fun _ -> "north"
      Engine = fun _ -> ""
      Key = fun _ -> Some(keyOf 1)
      Certificates = fun _ -> None
      Members = fun _ -> ids
      GroupBytes = 8 <<< 20
      MessageBytes = 16 <<< 20
      Time = TimeProvider.System }

/// Where the clock is the machine's, a stall of the machine must not look like a dead peer.
let private deadlines (time: TimeProvider) =
    if time = TimeProvider.System then testTimeout, 5. * testTimeout else TimeSpan.FromSeconds 5., TimeSpan.FromSeconds 5.

/// The nodes of a site in this process, on ports that the system chooses.
type Site(config: SiteConfig) =
    let addresses = ConcurrentDictionary<int64, EndPoint>()
    let nodes = ConcurrentDictionary<int64, PeerNetwork>()
    let attempts = new SemaphoreSlim 0
    new(ids: int64 list) = new Site(defaultConfig ids)
    member _.Addresses = addresses
    member val internal Resolver = HostNameResolver.Default with get, set

    /// Completes when nodes have dialled as often since the last time.
    member _.WaitForDials(count: int) =
        task {
            for _ in 1..count do
                do! await (attempts.WaitAsync())
        }

    member _.Node(id: int64) = nodes[id]

    member site.Options(id: int64) =
        let handshake, silence = deadlines config.Time

        PeerNetworkOptions(
            NodeId = id,
            Members = Dictionary(dict [ for id in config.Members id -> id, $"node-%d{id}:1" ]),
            ListenAddress = "127.0.0.1:0",
            SiteName = config.Name id,
            RaftEngineName = config.Engine id,
            GetKey = (fun () -> Option.toObj (config.Key id)),
            Certificates = Option.toObj (config.Certificates id),
            AddressOverride =
                (fun id ->
                    attempts.Release() |> ignore
                    addresses[id]),
            Resolver = site.Resolver,
            MaxGroupBytesInFlight = config.GroupBytes,
            MaxMessageBytes = config.MessageBytes,
            HandshakeTimeout = handshake,
            PeerSilenceTimeout = silence
        )

    member site.Start(id: int64, handler: IPeerHandler, log: WarningLog) =
        task {
            let network = new PeerNetwork(site.Options id, handler, log, config.Time)
            do! network.StartAsync CancellationToken.None
            addresses[id] <- network.LocalEndPoint
            nodes[id] <- network
            return network
        }

    member site.Start(id, handler) = site.Start(id, handler, new WarningLog())

    member _.Stop(id: int64) =
        task {
            match nodes.TryRemove id with
            | true, network -> do! await (network.DisposeAsync().AsTask())
            | _ -> ()
        }

    interface IAsyncDisposable with
        member site.DisposeAsync() =
            ValueTask(
                task {
                    for id in List.ofSeq nodes.Keys do
                        do! site.Stop id
                }
                :> Task
            )

/// Completes when the network's view of its peers is as wanted.
let until (network: PeerNetwork) (condition: unit -> bool) =
    task {
        let changed = new SemaphoreSlim 0
        let onChanged = Action<PeerLink>(fun _ -> changed.Release() |> ignore)
        network.add_ConnectionChanged onChanged

        while not (condition ()) do
            let! inTime = changed.WaitAsync testTimeout
            if not inTime then failwith "the peer did not change in time"

        network.remove_ConnectionChanged onChanged
    }

let connected (network: PeerNetwork) (peer: int64) = until network (fun () -> network[peer].IsConnected)

let disconnected (network: PeerNetwork) (peer: int64) = until network (fun () -> not (network[peer].IsConnected))

/// Two nodes that are connected: node 1 with `first` as its handler, node 2 with `second`.
let connectedPair (site: Site) (first: IPeerHandler) (second: IPeerHandler) =
    task {
        let! node2 = site.Start(2L, second)
        let! node1 = site.Start(1L, first)
        do! connected node1 2L
        do! connected node2 1L
        return node1, node2
    }

let callWith (network: PeerNetwork) (peer: int64) (group: int64) (request: byte array) (token: CancellationToken) =
    task {
        let! reply = network[peer].CallAsync(group, PeerMethod.Append, ReadOnlyMemory request, token)
        return reply.ToArray()
    }

let call network peer group request = callWith network peer group request CancellationToken.None

/// The exception with which a task ends.
let failure (work: Task) =
    task {
        try
            do! await work
            return failwith "the call succeeded"
        with cause ->
            return cause
    }

let isSent (work: Task) =
    task {
        match! failure work with
        | :? PeerUnavailableException as e -> return e.WasSent
        | other -> return raise other
    }

let frame kind group (number: uint32) (body: byte array) =
    let writer = ArrayBufferWriter<byte>()
    Frame(body.Length, group, number, kind, false, PeerMethod.Append).Write(writer, ReadOnlySpan body)
    writer.WrittenSpan.ToArray()

/// A raw connection to a node's port that can send anything.
type RawPeer(client: TcpClient) =
    let stream = client.GetStream()

    new(address: IPEndPoint) =
        let client = new TcpClient(NoDelay = true)
        client.Connect address
        new RawPeer(client)

    /// Says that nothing more will come; goes on receiving.
    member _.ShutdownSend() = client.Client.Shutdown SocketShutdown.Send
    member _.Send(bytes: byte array) = await (stream.WriteAsync(ReadOnlyMemory bytes).AsTask())

    /// The next frame: kind, group, call, body.
    member _.Receive() =
        task {
            let header = Array.zeroCreate<byte> Frame.HeaderBytes
            do! await (stream.ReadExactlyAsync(Memory header).AsTask())
            let body = Array.zeroCreate<byte>(BitConverter.ToInt32(header, 0))
            do! await (stream.ReadExactlyAsync(Memory body).AsTask())

            return
                LanguagePrimitives.EnumOfValue<byte, FrameKind>(header[16] &&& 0x7fuy),
                BitConverter.ToInt64(header, 4),
                BitConverter.ToUInt32(header, 12),
                body
        }

    /// Completes when the node has closed the connection, with the number of bytes that it has sent before.
    member _.ReadUntilClosed() =
        task {
            let buffer = Array.zeroCreate<byte> 4096
            let mutable total = 0

            try
                let mutable count = 1

                while count > 0 do
                    let! read = stream.ReadAsync(Memory buffer).AsTask().WaitAsync testTimeout
                    count <- read
                    total <- total + read
            with :? IOException ->
                ()

            return total
        }

    /// Completes when the node has closed the connection, whatever it has sent before.
    member stranger.WaitForClose() =
        task {
            let! _ = stranger.ReadUntilClosed()
            ()
        }

    member stranger.SendHello(hello: byte array) = stranger.Send(frame FrameKind.Hello 0L 0u hello)

    /// The whole handshake, as node `localId` that takes the other side for `remoteId` and has this key.
    member stranger.HandshakeWith(key: SiteKey | null, localId: int64, remoteId: int64) =
        task {
            let hello = Hello.Encode("north", localId, remoteId, key)
            do! stranger.SendHello hello
            let! kind, _, _, welcome = stranger.Receive()
            if kind <> FrameKind.Accepted then failwithf "%A instead of a welcome" kind
            Expect.isNull (Welcome.Validate(ReadOnlySpan welcome, ReadOnlySpan hello, key)) "the answer of a member"

            let proof =
                match key with
                | null -> [||]
                | key -> key.ComputeProof(ProofPurpose.Confirmation, ReadOnlySpan(Array.append hello welcome))

            do! stranger.Send(frame FrameKind.Accepted 0L 0u proof)
        }

    member stranger.Handshake(localId: int64, remoteId: int64) = stranger.HandshakeWith(keyOf 1, localId, remoteId)

    interface IDisposable with
        member _.Dispose() = client.Dispose()
