/// An in-memory network for all calls between nodes. Each link can be cut.
module Regatta.Tables.Tests.InMemoryNetwork

open System
open System.Collections.Concurrent
open System.Threading
open System.Threading.Tasks
open Regatta.Transport

/// What becomes of one call: decided when it is sent, and again when its reply comes back.
type Delivery =
    | Delivered
    | Lost
    /// Never answered: the other node is paused, but still connected.
    | Held

/// How calls travel when they do not simply arrive: runs `deliver`, which is the call at its target, as often as the network wants to.
type Transport =
    abstract Send:
        from: int64 *
        target: int64 *
        group: int64 *
        method: PeerMethod *
        request: ReadOnlyMemory<byte> *
        deliver: (unit -> Task<ReadOnlyMemory<byte>>) *
        token: CancellationToken ->
            Task<ReadOnlyMemory<byte>>

type InMemoryNetwork() =
    let handlers = ConcurrentDictionary<int64, IPeerHandler>()
    let cutLinks = ConcurrentDictionary<struct (int64 * int64), unit>()
    member val Decide: int64 -> int64 -> PeerMethod -> Delivery = (fun _ _ _ -> Delivered) with get, set

    /// How long a node has heard nothing of another one.
    member val TimeSinceLastMessage: int64 -> int64 -> TimeSpan = (fun _ _ -> TimeSpan.Zero) with get, set

    /// None: calls arrive at once unless their link is cut.
    member val Transport: Transport option = None with get, set

    member _.Attach(node: int64, handler: IPeerHandler) = handlers[node] <- handler
    member _.Detach(node: int64) = handlers.TryRemove node |> ignore

    /// Both directions.
    member _.Cut(a: int64, b: int64) =
        cutLinks[struct (a, b)] <- ()
        cutLinks[struct (b, a)] <- ()

    member _.Reconnect(a: int64, b: int64) =
        cutLinks.TryRemove(struct (a, b)) |> ignore
        cutLinks.TryRemove(struct (b, a)) |> ignore

    member _.IsUp(from: int64, target: int64) = handlers.ContainsKey target && not (cutLinks.ContainsKey(struct (from, target)))

    member private network.Deliver
        (from: int64, target: int64, group: int64, method: PeerMethod, request: ReadOnlyMemory<byte>)
        : Task<ReadOnlyMemory<byte>> =
        task {
            match handlers.TryGetValue target with
            | true, handler ->
                try
                    // Frames arrive in order. Other calls of one group are started in order, too, but none depends on it.
                    if method <> PeerMethod.Frame then do! Task.Yield()
                    let! reply = handler.HandleAsync(from, group, method, request, CancellationToken.None).AsTask()
                    return ReadOnlyMemory(reply.ToArray())
                with e ->
                    return raise (PeerCallException e.Message)
            | _ -> return raise (PeerUnavailableException(target, true, "the node is down"))
        }

    member private network.Direct
        (from: int64, target: int64, method: PeerMethod, deliver: unit -> Task<ReadOnlyMemory<byte>>, token: CancellationToken)
        =
        task {
            let arrives () = network.IsUp(from, target) && network.Decide from target method = Delivered

            if network.Decide from target method = Held then do! Task.Delay(Timeout.InfiniteTimeSpan, TimeProvider.System, token)

            if not (arrives ()) then raise (PeerUnavailableException(target, false, "the link is cut"))

            let! reply = deliver().WaitAsync token

            if not (arrives ()) then raise (PeerUnavailableException(target, true, "the link was cut before the reply"))

            return reply
        }

    member network.Call
        (from: int64, target: int64, group: int64, method: PeerMethod, request: ReadOnlyMemory<byte>, token: CancellationToken)
        : Task<ReadOnlyMemory<byte>> =
        let copy = ReadOnlyMemory(request.ToArray())
        let deliver () = network.Deliver(from, target, group, method, copy)

        match network.Transport with
        | Some carrier -> carrier.Send(from, target, group, method, copy, deliver, token)
        | None -> network.Direct(from, target, method, deliver, token)

    member network.Peer(from: int64, target: int64) =
        { new IPeer with
            member _.NodeId = target
            member _.IsConnected = network.IsUp(from, target)
            member _.Connection = null
            member _.TimeSinceLastMessage = network.TimeSinceLastMessage from target
            member _.CallAsync(group, method, request, token) = network.Call(from, target, group, method, request, token) }
