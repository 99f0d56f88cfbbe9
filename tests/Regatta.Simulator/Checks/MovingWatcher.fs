namespace Regatta.Simulator

open System
open System.Threading
open Grpc.Core
open Regatta.Chaos.Operators
open Regatta.Protocol
open Regatta.Testing.Simulation

/// What a watcher tells the next node of its position.
type Resumption =
    /// The revision, the epoch, the incarnation and the chain hash, as the .NET client does.
    | ByChainHash
    | ByEpoch
    /// Through etcd's API.
    | ByRevision

/// A message of either API.
type private WatchMessage =
    | Created
    | Changes of upTo: int64
    | Progress of upTo: int64
    /// A part of a revision.
    | Fragment
    | Ended of mustList: bool

/// A watcher that resumes at another node every few seconds, and lists the table only when it is told to. It must get every change of
/// one history, or an error. See "Clients from another history" in docs/reference/guarantees.md.
type MovingWatcher(fleet: Fleet, oracle: Oracle, table: string, resumption: Resumption, stop: CancellationToken) =
    /// A node waits for the watcher's epoch and then for its revision, each for five seconds by its own clock.
    static let answerTimeout = TimeSpan.FromSeconds 12.0

    /// How far ahead a watch with only a revision may be without a question to the leader site.
    static let nearFuture = 10_000L

    let journal, lineage = fleet.Journal, oracle.Lineage
    let name = $"the watcher of {table} that resumes {resumption}"

    /// None: it must list the table.
    let mutable resume: V1.CreateWatch option = None
    let mutable servedAt = -infinity

    let position () = resume |> Option.bind (fun request -> lineage.Find(table, int64 request.StartRevision - 1L))

    let list (endpoint: Endpoint) =
        task {
            let request = V1.RangeRequest(Table = Calls.bytes table, Key = Calls.bytes Layout.anchorKey)
            let! reply = V1.KV.KVClient(endpoint.V1).RangeAsync(request, Calls.optionsFor endpoint fleet.Tokens.Admin)
            let create = V1.CreateWatch(WatchId = 1L, Table = request.Table, Key = Calls.startKey, RangeEnd = Calls.endKey)
            resume <- Some(V1.CreateWatch(create, StartRevision = reply.Header.Revision + 1UL, Epoch = reply.Header.Epoch))
        }

    let watchNatively (endpoint: Endpoint) (request: V1.CreateWatch) (receive: WatchMessage -> bool) (leave: CancellationToken) =
        task {
            use call = V1.KV.KVClient(endpoint.V1).Watch(Calls.headers fleet.Tokens.Admin, cancellationToken = leave)
            do! call.RequestStream.WriteAsync(V1.WatchRequest(Create = request.Clone()))
            let mutable created = V1.WatchResponse()
            let mutable isOpen = true

            while isOpen do
                let! hasNext = call.ResponseStream.MoveNext CancellationToken.None
                let reply = if hasNext then call.ResponseStream.Current else V1.WatchResponse(End = V1.WatchEnd())

                let message =
                    if not (isNull reply.End) then
                        Ended(List.contains (enum reply.End.Code) [ StatusCode.OutOfRange; StatusCode.FailedPrecondition ])
                    elif reply.Created then
                        Created
                    elif reply.More then
                        Fragment
                    elif reply.Events.Count > 0 then
                        Changes(int64 reply.Header.Revision)
                    else
                        Progress(int64 reply.Header.Revision)

                isOpen <- receive message

                if message.IsCreated then
                    created <- reply
                    do! call.RequestStream.WriteAsync(V1.WatchRequest(Progress = request.WatchId))
                elif message.IsChanges || message.IsProgress then
                    request.Epoch <- reply.Header.Epoch

                    if resumption = ByChainHash then
                        request.HistoryId <- created.HistoryId
                        request.Incarnation <- created.Incarnation
                        request.ChainHash <- reply.ChainHash
        }

    let watchAsEtcd (endpoint: Endpoint) (request: V1.CreateWatch) (receive: WatchMessage -> bool) (leave: CancellationToken) =
        task {
            use call = Etcd.Watch.WatchClient(endpoint.Etcd[table]).Watch(Calls.headers fleet.Tokens.Admin, cancellationToken = leave)

            let create =
                Etcd.WatchCreateRequest(Key = request.Key, RangeEnd = request.RangeEnd, StartRevision = int64 request.StartRevision)

            do! call.RequestStream.WriteAsync(Etcd.WatchRequest(CreateRequest = create))
            let mutable isOpen = true

            while isOpen do
                let! hasNext = call.ResponseStream.MoveNext CancellationToken.None
                let reply = if hasNext then call.ResponseStream.Current else Etcd.WatchResponse(Canceled = true)

                let message =
                    if reply.Canceled then Ended(reply.CompactRevision > 0L)
                    elif reply.Created then Created
                    elif reply.Events.Count > 0 then Changes (Seq.last reply.Events).Kv.ModRevision
                    else Progress reply.Header.Revision

                isOpen <- receive message

                if message.IsCreated then
                    do! call.RequestStream.WriteAsync(Etcd.WatchRequest(ProgressRequest = Etcd.WatchProgressRequest()))
        }

    let isUnbroken (earlier: Commit) (later: Commit) = later.Contains earlier && later.State.Break = earlier.State.Break

    /// `served`: a state of the node's history. The node cannot tell a bare revision in that range from one of its own.
    let judge (check: string) (began: float) (seen: Commit) (served: Commit) (problem: string option) =
        let answer = journal.Answer(name, table, seen.Revision, began)
        let looksOwn = served.State.Break.Revision <= seen.Revision + 1L && seen.Revision + 1L < served.Revision + nearFuture

        if problem.IsSome && resumption = ByRevision && looksOwn then
            journal.Exemptions.Grant(BareRevision, table, (seen.Revision, seen.Revision), (answer.Ended, answer.Ended), name)

        journal.Judge(check, [ BareRevision ], answer, problem)

    let advance (node: Node) (revision: int64) =
        match position (), lineage.Find(table, revision) with
        | Some seen, Some next ->
            let text = $"{name} has seen revision {seen.Revision}, and {node.Name} continues with {revision} of another history"
            judge "moving watcher" journal.Seconds seen next (if next.Continues seen then None else Some text)
            if next.Continues seen && not (isUnbroken seen next) then journal.Reach "watcher crossed a forced promotion"
        | _ -> ()

        resume.Value.StartRevision <- uint64 revision + 1UL

    let checkProgress (node: Node) (revision: int64) =
        let current = fleet.Table(node, table) |> Option.fold (fun _ store -> store.Revision) 0L

        if node.IsServing && revision > max current (lineage.HighestApplied(node, table)) then
            journal.Fail(
                "watch progress",
                $"at %.3f{journal.Seconds} s {node.Name} reports revision {revision} to {name}, but has {current}"
            )

    /// A watch that stays open must be in the node's history, or in a future that no break separates from it.
    let checkStillOpen (node: Node) (began: float) (seen: Commit) (own: Commit) =
        let text = $"{name} waits after revision {seen.Revision} at {node.Name}, which has {own.Revision} of another history"
        judge "silent wait" began seen own (if own.Continues seen || isUnbroken own seen then None else Some text)

    let watch (node: Node) (request: V1.CreateWatch) =
        task {
            use stay = new CancellationTokenSource(answerTimeout, fleet.World.Clock)
            use leave = CancellationTokenSource.CreateLinkedTokenSource(stay.Token, stop)
            let began, seen, isCreated, own = journal.Seconds, position (), ref false, ref None

            let receive (message: WatchMessage) =
                match message with
                | Created ->
                    isCreated.Value <- true
                    own.Value <- lineage.At(node, table)
                    servedAt <- began
                    stay.CancelAfter(TimeSpan.FromSeconds(1.5 + 2.0 * fleet.World.Scheduler.Random.NextDouble()))
                | Changes revision -> advance node revision
                | Progress revision ->
                    checkProgress node revision
                    advance node revision
                | Ended true ->
                    journal.Reach "watcher started over"
                    resume <- None
                | Ended false
                | Fragment -> ()

                not message.IsEnded

            let follow = if resumption = ByRevision then watchAsEtcd else watchNatively
            let! _ = Calls.tryCall (fun () -> follow (fleet.EndpointOf node) request receive leave.Token)

            if stay.IsCancellationRequested && oracle.UpSince node.Site < began then
                if not isCreated.Value then
                    journal.Fail("silent wait", $"at %.3f{journal.Seconds} s {name} has no answer from {node.Name}")

                if position () = seen then Option.map2 (checkStillOpen node began) seen own.Value |> ignore
        }

    interface IMovingClient with
        member _.Name = name
        member _.Table = table
        member _.Position = position ()
        member _.ServedAt = servedAt

        member _.Visit node =
            task {
                if resume.IsNone then do! list (fleet.EndpointOf node)
                do! watch node resume.Value
            }
