namespace Regatta.Simulator

open System
open System.Collections.Generic
open System.Threading.Tasks
open Grpc.Core
open Regatta.Chaos
open Regatta.Chaos.Operators
open Regatta.Core.Changes
open Regatta.Protocol
open Regatta.Protocol.Channels
open Regatta.Spec
open Regatta.Testing.Simulation.Groups
open Regatta.Testing.Tables

/// The revisions of Layout.permanentTable from one history break to the next, as the model sees them.
[<NoComparison; NoEquality>]
type private ModelHistory = { Initial: State; Records: List<Revision * Effect list> }

/// Clients that send the random requests of spec/ to any node, and have its checkers judge the answers. The model knows no history
/// breaks, so each part between two breaks is a history of its own. No exemption applies, not even to a part that is later discarded.
type ModelClients(fleet: Fleet, lineage: Lineage) =
    /// Requests.generate makes such keys. The revisions of other clients count as changing nothing.
    static let prefix = "k0"B

    let journal, random = fleet.Journal, fleet.World.Scheduler.Random
    let table = Calls.bytes Layout.permanentTable
    let empty = Table.create Generate.incarnation
    let calls = List<SessionCall * Answer>()

    /// By the revision of their break.
    let histories = Dictionary(dict [ 0L, { Initial = empty; Records = List() } ])

    let mutable lastNumber = 0
    let isOwn (key: ReadOnlyMemory<byte>) = key.Span.StartsWith(ReadOnlySpan prefix)

    let nextNumber () =
        lastNumber <- lastNumber + 1
        lastNumber

    let effectsAt (store: Regatta.Core.ITableStore) =
        let records =
            store.OpenChanges(store.Revision, Regatta.Core.ChangeParts.ChangesAndOrigin).Read 1 :?> Regatta.Core.ChangelogRead.Records

        [ for change in ChangeCodec.Read(records.Items[0].Record).Changes do
              match change with
              | :? Change.Put as put when isOwn put.Key ->
                  let header = Regatta.Core.RecordHeader(put.CreateRevision, store.Revision, put.Version)
                  Effect.Put(Translation.bytes put.Key, Translation.entry header put.Value)
              | :? Change.Delete as delete when isOwn delete.Key ->
                  Effect.Delete(KeyRange.single (Translation.bytes delete.Key), [ Translation.bytes delete.Key ])
              | _ -> () ]

    /// A break changes no key.
    let stateAfter (commit: Commit) =
        let stateAt (parent: Commit) =
            let history = histories[parent.State.Break.Revision]

            Serializability.states history.Initial (List.ofSeq history.Records)
            |> Array.findBack (fun state -> state.Revision <= parent.Revision)

        { (commit.Parent |> Option.fold (fun _ -> stateAt) empty) with
            Revision = commit.Revision
            Changelog = { Changelog.empty with Oldest = commit.Revision + 1L; Last = commit.Revision } }

    let committed (_, entry: AppliedEntry, commit: Commit) =
        if commit.Table = Layout.permanentTable && commit.IsBreak then
            histories[commit.Revision] <- { Initial = stateAfter commit; Records = List() }
        elif commit.Table = Layout.permanentTable then
            histories[commit.State.Break.Revision].Records.Add((commit.Revision, effectsAt entry.Store))

    let rec draw () =
        match Requests.generate random 4 (nextNumber ()) with
        | Request.Write(Command.Delete delete) when not (KeyRange.isSingle delete.Range) -> draw ()
        | Request.Write _ when random.Next 3 > 0 -> draw ()
        | Request.Read(Query.Range _ as query) when random.Next 2 = 0 -> Request.LocalRead query
        | request -> request

    let send (kv: V1.KV.KVClient) (options: CallOptions) (maxStaleness: int64 option) (request: Request) =
        let receive (convert: 'a -> Reply) (call: AsyncUnaryCall<'a>) =
            task {
                let! reply = call.ResponseAsync
                return convert reply, call.GetTrailers()
            }

        let consistency = if request.IsRead then V1.Consistency.Global else V1.Consistency.Local

        match request with
        | Request.Write(Command.Put put) -> receive Wire.ofPut (kv.PutAsync(Wire.put table put, options))
        | Request.Write(Command.Delete delete) -> receive Wire.ofDelete (kv.DeleteRangeAsync(Wire.delete table delete, options))
        | Request.Write(Command.Txn txn)
        | Request.Read(Query.Txn txn) ->
            receive Wire.ofTxn (kv.TxnAsync(V1.TxnRequest(Wire.txn table txn, Consistency = consistency), options))
        | Request.Read(Query.Range(range, filter))
        | Request.LocalRead(Query.Range(range, filter)) ->
            let message = V1.RangeRequest(Wire.range table range filter, Consistency = consistency)
            message.MaxStalenessMs <- uint64 (defaultArg maxStaleness 0L)
            receive (fun page -> (Wire.ofPages [ page ]).Value) (kv.RangeAsync(message, options))
        | _ -> invalidArg (nameof request) $"Requests.draw makes no %A{request}"

    /// `session`: the client's number and token; None: each call is a client of its own.
    let call (session: (int * string) ref option) (node: Endpoint) =
        task {
            let request, began, options = draw (), journal.History.Now, Calls.withDeadline node.Clock 9.0 fleet.Tokens.Admin
            let client = session |> Option.fold (fun _ own -> fst own.Value) (nextNumber ())
            let maxStaleness = if request.IsLocalRead && random.Next 3 = 0 then Some 50L else None
            session |> Option.iter (fun own -> (nonNull options.Headers).Add("regatta-session", snd own.Value))

            let record outcome revision (milliseconds: int64 option) =
                let observation =
                    { Client = client
                      Request = request
                      Began = began
                      Ended = journal.History.Now
                      Outcome = outcome }

                let staleness = milliseconds |> Option.map (fun bound -> int64 (1000.0 * float bound / fleet.MinClockRate))
                let answer = journal.Answer($"a model client of {node.Name}", Layout.permanentTable, revision, float began / 1e6)
                calls.Add(({ Call = observation; Incarnation = empty.Incarnation; Staleness = staleness }, answer))

            try
                let! reply, trailers = send (V1.KV.KVClient node.V1) options maxStaleness request
                let reported = trailers.GetValue "regatta-staleness-ms" |> Option.ofObj |> Option.map int64
                session |> Option.iter (fun own -> own.Value <- client, string (trailers.GetValue "regatta-session"))
                record (Outcome.Answered reply) reply.Revision (Option.orElse reported maxStaleness)
            with :? RpcException as e ->
                if e.StatusCode = StatusCode.FailedPrecondition then session |> Option.iter (fun own -> own.Value <- nextNumber (), "")
                if request.IsWrite && WriteOutcomes.Of e <> WriteOutcome.NotApplied then record Outcome.Unknown 0L None
        }

    let checkHistory (history: ModelHistory) (own: SessionCall list) =
        let written =
            own |> Seq.filter _.Call.Request.IsWrite |> Seq.choose (_.Call >> Observation.reply) |> Seq.map _.Revision |> set

        let ofOtherClients =
            [ for revision, effects in history.Records do
                  if effects.IsEmpty && not (written.Contains revision) then
                      let outcome = Outcome.Answered { Revision = revision; Response = Response.Dummy }

                      let call =
                          { Client = 0
                            Request = Request.Write Command.Dummy
                            Began = 0L
                            Ended = Int64.MaxValue
                            Outcome = outcome }

                      { Call = call; Incarnation = empty.Incarnation; Staleness = None } ]

        for violation in Sessions.check history.Initial (List.ofSeq history.Records) (own @ ofOtherClients) do
            match violation with
            | NotAPrefix contradiction -> journal.Fail("serializability", $"%0A{contradiction}")
            | BoundTooLow _ -> journal.Fail("staleness", $"%0A{violation}")
            | _ -> journal.Fail("sessions", $"%0A{violation}")

        for key in Linearizability.check history.Initial (own |> List.map _.Call) do
            journal.Fail("linearizability", $"the calls for {key.Text} after revision {history.Initial.Revision} have no valid order")

    do lineage.Committed.Add committed

    /// Starts a session that roams, and calls that wait for no earlier call.
    member _.Start(stop: Threading.CancellationToken) =
        let session, pending = ref (nextNumber (), ""), List<Task>()
        let anyNode () = List.randomChoiceWith random fleet.Endpoints

        task {
            let roaming = fleet.Repeat(0.8, stop, fun () -> call (Some session) (anyNode ()))
            do! fleet.Repeat(0.4, stop, fun () -> Task.FromResult(pending.Add(call None (anyNode ()))))
            do! Task.WhenAll(Seq.append [ roaming ] pending)
        }

    member _.Answered = calls |> Seq.filter (fun (call, _) -> call.Call.Outcome.IsAnswered) |> List.ofSeq

    member clients.Check() =
        let unknown = calls |> Seq.map fst |> Seq.filter _.Call.Outcome.IsUnknown |> List.ofSeq
        let breakBefore (_, answer: Answer) = histories.Keys |> Seq.filter (fun first -> first <= answer.Revision) |> Seq.max
        let answered = Map(List.groupBy breakBefore clients.Answered)

        for KeyValue(first, history) in histories do
            checkHistory history (List.map fst (defaultArg (answered.TryFind first) []) @ unknown)
