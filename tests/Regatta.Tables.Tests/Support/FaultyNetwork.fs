/// An in-memory network with faults: on each link messages are lost, delayed, repeated and reordered, and nodes are disconnected. All
/// decisions come from a seed, with one random sequence per link; the scheduling of threads does not.
module Regatta.Tables.Tests.FaultyNetwork

open System
open System.Collections.Concurrent
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Regatta.Transport
open Regatta.Tables.Tests.InMemoryNetwork

/// What a link does to a message; chances are of 1.
type LinkFaults = { Loss: float; Late: float; Repeat: float; MaxDelay: int }

let noFaults = { Loss = 0.; Late = 0.; Repeat = 0.; MaxDelay = 0 }

let randomFaults (random: Random) =
    { Loss = random.NextDouble() * 0.1
      Late = random.NextDouble() * 0.5
      Repeat = random.NextDouble() * 0.3
      MaxDelay = random.Next(2, 80) }

/// Requests that may come twice: everything that Raft sends. A write is sent once, as the transport promises.
let private mayRepeat (method: PeerMethod) = method <> PeerMethod.Propose && method <> PeerMethod.Transfer && method <> PeerMethod.Campaign

type private Draw =
    { Lost: bool
      ReplyLost: bool
      IsDetected: bool
      Delay: int
      ReplyDelay: int
      Repeated: int option }

type private Link(seed: int) =
    let random = Random seed
    member val LinkFaults = noFaults with get, set

    member link.Draw(method: PeerMethod) =
        lock random (fun () ->
            let faults = link.LinkFaults
            let occurs chance = random.NextDouble() < chance
            let delay () = if occurs faults.Late then random.Next(1, faults.MaxDelay + 1) else 0

            { Lost = occurs faults.Loss
              ReplyLost = occurs faults.Loss
              IsDetected = occurs 0.5
              Delay = delay ()
              ReplyDelay = delay ()
              Repeated = if mayRepeat method && occurs faults.Repeat then Some(random.Next(0, faults.MaxDelay + 1)) else None })

/// Sees what travels: requests when they arrive, replies when they leave.
type TrafficObserver =
    abstract OnRequest: from: int64 * target: int64 * group: int64 * method: PeerMethod * request: ReadOnlyMemory<byte> -> unit

    abstract OnReply:
        from: int64 * target: int64 * group: int64 * method: PeerMethod * request: ReadOnlyMemory<byte> * reply: ReadOnlyMemory<byte> ->
            unit

type FaultyNetwork(seed: int, traffic: TrafficObserver) =
    let links = ConcurrentDictionary<struct (int64 * int64), Link>()

    let link (from: int64) (target: int64) =
        links.GetOrAdd(struct (from, target), (fun _ -> Link(seed * 1009 + int from * 31 + int target)))

    let mutable cutLinks = HashSet<struct (int64 * int64)>()
    let mutable healed = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)
    let mutable messages = 0L
    let isCut from target = (Volatile.Read &cutLinks).Contains(struct (from, target))
    let wait (milliseconds: int) = if milliseconds > 0 then Task.Delay milliseconds else Task.CompletedTask

    /// There is no answer until the caller's timeout, or until the connection is detected as broken.
    let dropCall (target: int64) isDetected (token: CancellationToken) : Task<ReadOnlyMemory<byte>> =
        task {
            if not isDetected then do! healed.Task.WaitAsync token

            return raise (PeerUnavailableException(target, true, "the connection broke"))
        }

    member _.MessageCount = Volatile.Read &messages

    member _.SetFaults(from, target, faults) = (link from target).LinkFaults <- faults

    /// From here on nothing passes these links, in this direction; what is under way does not arrive.
    member _.Cut(pairs: (int64 * int64) seq) = Volatile.Write(&cutLinks, HashSet [ for from, target in pairs -> struct (from, target) ])

    /// All links pass again, in calm weather. Connections that were silent turn out to be broken.
    member _.Heal() =
        for link in links.Values do
            link.LinkFaults <- noFaults

        Volatile.Write(&cutLinks, HashSet())

        Interlocked.Exchange(&healed, TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)).SetResult()

    interface Transport with
        member _.Send(from, target, group, method, request, deliver, token) =
            let arrive () =
                task {
                    if isCut from target then
                        return! dropCall target false token
                    else
                        Interlocked.Increment &messages |> ignore
                        traffic.OnRequest(from, target, group, method, request)
                        let! reply = deliver ()
                        traffic.OnReply(from, target, group, method, request, reply)
                        return reply
                }

            let again (delay: int) =
                task {
                    do! wait delay

                    try
                        let! _ = arrive ()
                        ()
                    with _ ->
                        ()
                }

            task {
                let draw = (link from target).Draw method

                if isCut from target && draw.IsDetected then raise (PeerUnavailableException(target, false, "there is no connection"))

                do! wait draw.Delay

                if draw.Lost then
                    return! dropCall target draw.IsDetected token
                else
                    match draw.Repeated with
                    | Some delay -> again delay |> ignore
                    | None -> ()

                    let! reply = arrive().WaitAsync token
                    do! wait draw.ReplyDelay

                    if draw.ReplyLost || isCut target from then return! dropCall target draw.IsDetected token else return reply
            }
