namespace Regatta.Chaos

open System
open System.Collections.Concurrent
open System.Threading
open System.Threading.Tasks
open Regatta.Spec

/// The context of a workload's client. `NodeId` is its current node; after a failed call it switches to another one.
[<NoComparison; NoEquality>]
type Client =
    {
        Caller: Caller
        Rng: Random
        Topology: Topology
        Stop: CancellationToken
        /// Tokens that sessions share, each with a revision that it contains.
        SharedTokens: ConcurrentDictionary<int, string * Revision>
        mutable NodeId: NodeId
        mutable ValueCount: int
    }

/// A workload: calls that its clients repeat. Each client has an index, from 0.
[<NoComparison; NoEquality>]
type Workload = { Name: string; Description: string; Clients: int; Run: int -> Client -> Task }

module Client =
    /// Pause between two calls, to leave the processors to the nodes.
    let private pause (client: Client) maxMs = Task.Delay(TimeSpan.FromMilliseconds(float (client.Rng.Next maxMs)), TimeProvider.System)

    let key (text: string) = Bytes.OfText text

    /// A unique value with a readable prefix.
    let value (client: Client) (text: string) =
        client.ValueCount <- client.ValueCount + 1
        Bytes.OfText $"{text}#{client.Caller.Number}.{client.ValueCount}"

    /// One in `odds` is so large that nodes store it apart from its key.
    let valueOfAnySize (client: Client) (odds: int) =
        value client (if client.Rng.Next odds = 0 then String.replicate (16 <<< 10) "x" else "")

    let text (bytes: Bytes) = Text.Encoding.UTF8.GetString bytes.Memory.Span

    /// The readable part of a value.
    let valuePrefix (value: Bytes) = ((text value).Split '#')[0]

    let anyNode (client: Client) site = { Site = site; Node = client.Rng.Next client.Topology.NodesPerSite }
    let anySite (client: Client) = client.Rng.Next client.Topology.Sites

    let anyFollowerSite (client: Client) =
        match client.Topology.Followers with
        | [] -> 0
        | sites -> sites[client.Rng.Next sites.Length]

    /// Makes a call at the client's current node; without an answer it switches to another node of the site.
    let call (client: Client) mode request =
        task {
            let! reply = client.Caller.Call(client.NodeId, mode, request)

            if reply.IsSome then
                do! pause client 25
            else
                // Calls to a stopped node fail at once: wait before the next one.
                client.NodeId <- anyNode client client.NodeId.Site
                do! pause client 120

            return reply
        }

    let put key value = Op.Put { Key = key; Value = value; PrevKv = false }
    let get key = Op.Range { Range = KeyRange.single key; Limit = 0L; Projection = Projection.Full }
    let rangeOp range : RangeOp = { Range = range; Limit = 0L; Projection = Projection.Full }
    let read range = Request.Read(Query.Range(rangeOp range, RevisionFilter.None))
    let readLocally range = Request.LocalRead(Query.Range(rangeOp range, RevisionFilter.None))

    /// Compares that the key is unchanged: it has the same revision, or is still missing.
    let unchanged key (kv: KeyValue option) : Compare =
        { Range = KeyRange.single key
          Relation = Relation.Equal
          Operand = Operand.ModRevision(kv |> Option.map _.Entry.ModRevision |> Option.defaultValue 0L) }

    let kvs (reply: Reply) =
        match reply.Response with
        | Response.Range result -> result.Kvs
        | _ -> []

    /// Makes one call after the other until cancelled.
    let repeat (client: Client) (step: unit -> Task) : Task =
        task {
            while not client.Stop.IsCancellationRequested do
                do! step ()
        }
