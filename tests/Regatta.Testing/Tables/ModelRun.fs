namespace Regatta.Testing.Tables

open System
open Expecto
open Regatta
open Regatta.Spec

type private Results(count: int) =
    let slots: Core.CommandResult option array = Array.create count None

    /// In order; every command has one.
    member _.All = slots |> Seq.mapi (fun position slot -> Expect.wantSome slot $"position {position} is answered") |> List.ofSeq

    interface Core.Apply.ICommandResultSink with
        member _.SetResultAt(position, result) =
            Expect.isNone slots[position] $"position {position} is answered once"
            slots[position] <- Some result

/// An entry as the log has it, and what the model answers to its commands.
type private ModelEntry = { Index: int64; Term: int64; Payload: byte array; Replies: Reply list }

/// Runs a script in an environment and compares each step with the model. A second table, in memory, gets the same commands in one entry
/// and one call each, without callers: neither grouping nor results may influence the state.
type internal ModelRun(environment: ITableEnvironment, pageBytes: int) =
    let log = ResizeArray<ModelEntry>()
    let twin = MemoryTableStore(Translation.incarnation Generate.incarnation)
    let twinMachine = Core.Apply.TableStateMachine(twin, Guid.Empty)
    /// The model's state after each entry of the log; at 0 before the first.
    let states = ResizeArray [ Table.create Generate.incarnation ]
    let mutable machine = Core.Apply.TableStateMachine(environment.Store, pageBytes, Guid.Empty)
    let mutable flushedIndex = 0L
    let mutable checkpointIndex: int64 option = None

    let payload commands =
        let writer = Core.Codecs.EntryWriter()
        List.iter (Translation.command >> writer.Append) commands
        writer.ToPayload().ToArray()

    let checkContent (store: Core.ITableStore) (model: State) =
        use view = store.OpenView()
        use cursor = view.Scan(Core.KeyRange.From(ReadOnlyMemory [||]))
        let actual = ResizeArray()

        while cursor.MoveNext() do
            let entry = Translation.entry cursor.Header (ReadOnlyMemory(cursor.Value.ToArray()))
            actual.Add({ Key = Bytes.OfSpan cursor.Key; Entry = entry }: KeyValue)

        Expect.equal view.Revision model.Revision "revision of the view"
        Expect.equal (List.ofSeq actual) (Table.content model) $"content at revision {model.Revision}"

    /// Every key of the universe in turn, without a view.
    let checkPointRead (store: Core.ITableStore) (model: State) =
        let key = Generate.keys[int model.Revision % Generate.keys.Length]
        let read = store.Get(key.Memory.Span, true)
        let expected = Map.tryFind key model.Entries
        let actual = if read.Found then Some(Translation.entry read.Header read.Value) else None
        Expect.equal read.Revision model.Revision "revision of a point read"
        Expect.equal actual expected $"point read of {key}"

    let checkState () =
        let store = environment.Store
        let model = states[int store.Applied.Index]
        Expect.equal store.Applied.Revision model.Revision $"revision at index {store.Applied.Index}"
        Expect.equal store.Revision model.Revision "revision that readers see"
        checkContent store model
        checkPointRead store model

    /// Results are requested for four of five entries, as if the fifth came from another node.
    let apply (entries: ModelEntry list) =
        let committed =
            [| for entry in entries ->
                   let results = if entry.Index % 5L = 0L then None else Some(Results entry.Replies.Length)
                   let receiver = results |> Option.map (fun results -> results :> Core.Apply.ICommandResultSink) |> Option.toObj
                   // The machine gets a copy that is wiped afterwards: no answer may be a slice of it.
                   let bytes = Array.copy entry.Payload
                   bytes, results, Core.Apply.CommittedEntry(entry.Index, entry.Term, ReadOnlyMemory bytes, receiver) |]

        let before = environment.Store.Applied.Index
        machine.Apply(ReadOnlySpan [| for _, _, entry in committed -> entry |])

        for entry, (bytes, results, _) in Seq.zip entries committed do
            Array.fill bytes 0 bytes.Length 0xeeuy

            match results with
            | Some results when entry.Index > before ->
                let actual = List.map Translation.reply results.All
                Expect.equal actual entry.Replies $"answers of entry {entry.Index}"
            | _ -> ()

    let append commands =
        let apply state command =
            match command, Table.apply state command with
            | Command.Txn txn, (state, reply) -> PagingModel.reply pageBytes txn reply, state
            | _, (state, reply) -> reply, state

        let replies, state = List.mapFold apply states[states.Count - 1] commands
        let index = int64 log.Count + 1L
        let bytes = if List.isEmpty commands && index % 2L = 0L then [||] else payload commands
        let entry = { Index = index; Term = index / 7L + 1L; Payload = bytes; Replies = replies }
        log.Add entry
        states.Add state
        entry

    let applyToTwin commands =
        for command in commands do
            let index = (twin :> Core.ITableStore).Applied.Index + 1L
            twinMachine.Apply(ReadOnlySpan [| Core.Apply.CommittedEntry(index, 1L, ReadOnlyMemory(payload [ command ]), null) |])

    let checkTwin () =
        let actual = environment.Store.Applied

        Expect.equal
            actual.Chain
            (twin :> Core.ITableStore).Applied.Chain
            $"chain hash at revision {actual.Revision}, whatever the grouping"

        let hash (store: Core.ITableReader) =
            use view = store.OpenView()
            Core.TableHash.Of(view, Threading.CancellationToken.None)

        Expect.equal (hash environment.Store) (hash twin) $"hash of the content at revision {actual.Revision}, whatever the store"

    /// The table as it was after an earlier entry, made from its content now and the changelog.
    let checkPast (earlier: State) =
        let store = environment.Store
        let past = Core.Queries.PastRecordReconstructor(store, earlier.Revision, store.Revision)

        while past.TryReadMore 100 do
            ()

        let put content (KeyValue(key: ReadOnlyMemory<byte>, record: Core.KeyRecord | null)) =
            match record with
            | null -> Map.remove (Bytes.OfSpan key.Span) content
            | record -> Map.add (Bytes.OfSpan key.Span) (Translation.entry record.Header record.Value) content

        let actual = past.Records |> Seq.fold put states[int store.Applied.Index].Entries
        Expect.equal actual earlier.Entries $"content at revision {earlier.Revision}, seen from revision {store.Revision}"

    let read query bytes =
        use view = environment.Store.OpenView()
        let model = states[states.Count - 1]
        let expected = Table.query model query

        match query, expected.Response with
        | Query.Range(op, filter), Response.Range whole ->
            use reader = new Core.Queries.RangeReader(view, Translation.rangeQuery op filter, bytes)
            let next () = reader.NextPage() |> Option.ofObj |> Option.map (fun page -> Translation.rangeReply page, ())
            let pages = List.unfold next ()
            let first = Core.Queries.TableQueries.Range(view, Translation.rangeQuery op filter, bytes)
            Expect.equal pages (PagingModel.pages bytes whole) "pages"
            Expect.wantOk (Pages.checkAll whole pages) "pages as the specification has them"
            Expect.equal (Translation.rangeReply first) pages.Head "first page"
        | Query.Txn txn, _ ->
            let actual = Core.Queries.TableQueries.Evaluate(view, Translation.txn txn, bytes)
            Expect.equal (Translation.reply actual) (PagingModel.reply bytes txn expected) "read-only transaction"
        | other -> failtestf "the model answers %A" other

    /// The store is at an earlier entry of the log, or the same. The log is applied from there, with entries before it that must be skipped.
    let recover minIndex =
        machine <- Core.Apply.TableStateMachine(environment.Store, pageBytes, Guid.Empty)
        let applied = environment.Store.Applied.Index
        Expect.isTrue (minIndex <= applied && applied <= int64 log.Count) $"entry {applied} is applied, between {minIndex} and {log.Count}"
        checkState ()
        log |> Seq.skip (max 0 (int applied - 2)) |> Seq.chunkBySize 3 |> Seq.iter (List.ofArray >> apply)
        checkState ()

    let disturb disturbance =
        match disturbance, checkpointIndex with
        | Flush, _ ->
            environment.Flush()
            flushedIndex <- int64 log.Count
        | Reopen, _ ->
            environment.Reopen()
            recover flushedIndex
        | Crash, _ ->
            environment.Crash()
            recover flushedIndex
        | Checkpoint, _ ->
            environment.Checkpoint()
            checkpointIndex <- Some(int64 log.Count)
        | Restore, Some index ->
            environment.Restore()
            Expect.equal environment.Store.Applied.Index index "entry of the checkpoint"
            flushedIndex <- index
            recover index
        | Restore, None -> ()

    let step step =
        match step with
        | Apply entries ->
            entries |> List.map append |> apply
            List.iter applyToTwin entries
            checkState ()
            checkTwin ()
        | Read(query, bytes) -> read query bytes
        | Disturb disturbance -> disturb disturbance

    member _.Execute script =
        List.iter step script.Steps
        // All would take a time that grows with the square of the script.
        let step = 1 + states.Count / 4
        states |> Seq.indexed |> Seq.filter (fun (index, _) -> index % step = 0) |> Seq.iter (snd >> checkPast)
        ChangelogCheck.verify environment states[states.Count - 1] checkContent
