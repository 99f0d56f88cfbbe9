namespace Regatta.Simulator

open System
open System.Collections.Generic
open System.Threading.Tasks
open Grpc.Core
open Regatta.Chaos.Operators
open Regatta.Core
open Regatta.Protocol
open Regatta.Testing.Simulation

/// A client that takes what it has seen from node to node.
type IMovingClient =
    abstract Name: string
    abstract Table: string
    /// The last state that it has seen. None: it starts over.
    abstract Position: Commit option
    /// When the latest visit began that a node has served, in virtual seconds.
    abstract ServedAt: float
    abstract Visit: Node -> Task<unit>

/// A session that carries its token. It must see one history, or be told why it cannot. See
/// docs/design/failover.md#clients-from-another-history.
type MovingSession(fleet: Fleet, oracle: Oracle, table: string) =
    let journal, lineage = fleet.Journal, oracle.Lineage
    let name = $"the moving session of {table}"
    let mutable token = ""
    let mutable position: Commit option = None
    let mutable servedAt = -infinity

    /// The epochs of the nodes that have served it. A read that overlaps a promotion can get the old revision with the new epoch.
    let met = HashSet<SiteEpoch>()

    let tokenIn (trailers: Metadata) = trailers.GetValue "regatta-session" |> Option.ofObj |> Option.defaultValue token
    let fail check (node: Node) (text: string) = journal.Fail(check, $"at %.3f{journal.Seconds} s {name} at {node.Name} {text}")

    let send (node: Node) (isWrite: bool) =
        let endpoint, key = fleet.EndpointOf node, Calls.bytes "moving"
        let kv, options = V1.KV.KVClient endpoint.V1, Calls.withDeadline endpoint.Clock 3.0 fleet.Tokens.Admin
        (nonNull options.Headers).Add("regatta-session", token)

        let receive (headerOf: 'a -> V1.ResponseHeader) (call: AsyncUnaryCall<'a>) =
            task {
                let! reply = call.ResponseAsync
                return int64 (headerOf reply).Revision, call.GetTrailers()
            }

        if isWrite then
            kv.PutAsync(V1.PutRequest(Table = Calls.bytes table, Key = key), options) |> receive _.Header
        else
            kv.RangeAsync(V1.RangeRequest(Table = Calls.bytes table, Key = key), options) |> receive _.Header

    let checkReply (node: Node) (began: float) (revision: int64) (seen: Commit) =
        let continues (commit: Commit) = commit.State.Incarnation = seen.State.Incarnation && commit.Contains seen

        let problem =
            if lineage.Find(table, revision) |> Option.exists continues then
                None
            else
                Some $"{name} has seen revision {seen.Revision}, and gets {revision} of another history from {node.Name}"

        journal.Judge("moving session", [], journal.Answer(name, table, revision, began), problem)

    /// Only a break that the session has not seen restarts it, and only one of a history that is not outranked by its own.
    let checkRestart (node: Node) (seen: Commit) =
        let isForced (commit: Commit) = commit.Epoch.IsForced
        let forced = seen.Ancestry |> Seq.tryFind isForced |> Option.fold (fun _ commit -> commit.Epoch.Number) 0L
        let isCause (first: Commit) = first.IsBreak && not (seen.Contains first) && first.EpochNumber >= forced
        journal.Reach "session restarted"

        // A recreated table gets its break after its creation.
        if table = Layout.permanentTable && not (lineage.SegmentsOf table |> Seq.exists (_.First >> isCause)) then
            fail "needless restart" node $"must start over after revision {seen.Revision}, although no later history has a break"

    let checkRetryable (node: Node) (error: RpcException) =
        if error.StatusCode <> StatusCode.Unavailable then
            fail "moving session" node $"gets {error.StatusCode}, which no client repeats: {error.Status.Detail}"

        if tokenIn error.Trailers <> token then
            fail "moving session" node $"gets another token with the error: {error.Status.Detail}"

    /// Whether the node follows the latest leader site, which has all that the session has seen.
    let merelyLags (node: Node) (seen: Commit) =
        let isFollowing = node.Epoch = Nullable oracle.LatestEpoch && not (oracle.HasIncident [ DisksRestored; RivalEpochs ])
        let isKept (led: Commit) = led.State.Incarnation = seen.State.Incarnation && led.Contains seen
        let hasMetLater = met |> Seq.exists (fun epoch -> epoch.CompareTo oracle.LatestEpoch > 0)
        isFollowing && not hasMetLater && lineage.At(oracle.Leader, table) |> Option.exists isKept

    /// A fast machine's timers end a call before its time of day reaches the deadline, which can use up the node's margin for the error.
    let mustAnswer (node: Node) (began: float) = oracle.UpSince node.Site < began && node.Machine.ClockRate <= 1.0

    let visit (node: Node) =
        task {
            let began, isWrite = journal.Seconds, fleet.World.Scheduler.Random.Next 3 = 0
            let isLag = position |> Option.exists (merelyLags node)

            try
                let! revision, trailers = send node isWrite
                if journal.IsVerbose then journal.Log $"{name} gets revision {revision} from {node.Name}"
                position |> Option.iter (checkReply node began revision)
                token <- tokenIn trailers
                position <- lineage.Find(table, revision)
                servedAt <- began
                met.Add(node.Epoch.GetValueOrDefault()) |> ignore
            with :? RpcException as error ->
                let says (text: string) = error.Status.Detail.Contains text
                if journal.IsVerbose then journal.Log $"{name} is refused by {node.Name}: {error.Status.Detail}"

                if says "start a new session" then
                    position |> Option.iter (checkRestart node)
                    token <- tokenIn error.Trailers
                    position <- None
                elif says "leader site does not know of" then
                    journal.Reach "session from an unknown history"
                    checkRetryable node error

                    if isLag && merelyLags node position.Value then
                        fail "moving session" node "is told of another history, but the node lags"
                elif says "has not reached this node yet" then
                    journal.Reach "session ahead of its node"
                    checkRetryable node error
                elif error.StatusCode = StatusCode.DeadlineExceeded && not isWrite && mustAnswer node began then
                    fail "silent wait" node $"gets no cause before its deadline: {error.Status.Detail}"
        }

    interface IMovingClient with
        member _.Name = name
        member _.Table = table
        member _.Position = position
        member _.ServedAt = servedAt
        member _.Visit node = visit node
