namespace Regatta.Spec

/// The state of a table. Immutable, so that keeping the state of every revision is cheap.
type State =
    { Incarnation: Incarnation
      Revision: Revision
      Entries: Map<Key, Entry>
      Changelog: Changelog }

module Table =
    /// A new table: no keys, revision 0.
    let create incarnation =
        { Incarnation = incarnation
          Revision = 0L
          Entries = Map.empty
          Changelog = Changelog.empty }

    /// The table after it was deleted and created again: revisions start at 0, with a higher incarnation number of the same history.
    let recreate number state =
        if number <= state.Incarnation.Number then
            invalidArg (nameof number) $"an incarnation's number only grows: {number} after {state.Incarnation.Number}"

        create { state.Incarnation with Number = number }

    /// The state during one command: its operations see and change this, all at one revision.
    type private TxnState =
        {
            At: Revision
            Entries: Map<Key, Entry>
            /// Newest first.
            Effects: Effect list
        }

    let private put (op: PutOp) tx =
        let previous = Map.tryFind op.Key tx.Entries

        let entry =
            match previous with
            | Some old -> { old with Value = op.Value; ModRevision = tx.At; Version = old.Version + 1L }
            | None -> { Value = op.Value; CreateRevision = tx.At; ModRevision = tx.At; Version = 1L }

        let prevKv = if op.PrevKv then previous |> Option.map (fun old -> { Key = op.Key; Entry = old }) else None

        Response.Put prevKv,
        { tx with
            Entries = Map.add op.Key entry tx.Entries
            Effects = Effect.Put(op.Key, entry) :: tx.Effects }

    let private delete (op: DeleteOp) tx =
        let kvs = Reading.select op.Range tx.Entries
        let removed = kvs |> List.map _.Key
        let deleted = if op.Count || op.PrevKv then int64 kvs.Length else 0L

        Response.Delete(deleted, (if op.PrevKv then kvs else [])),
        { tx with
            Entries = List.foldBack Map.remove removed tx.Entries
            Effects = if removed.IsEmpty then tx.Effects else Effect.Delete(op.Range, removed) :: tx.Effects }

    let private perform op tx =
        match op with
        | Op.Range range -> Response.Range(Reading.range range RevisionFilter.None tx.Entries), tx
        | Op.Put op -> put op tx
        | Op.Delete op -> delete op tx

    /// Evaluates all compares on the previous state, then executes the operations of one branch in order; each sees the earlier ones.
    let private transact (txn: Txn) tx =
        let succeeded = txn.Compares |> List.forall (fun comparison -> Reading.holds comparison tx.Entries)
        let step tx op = let response, tx = perform op tx in response, tx
        let responses, tx = List.mapFold step tx (if succeeded then txn.Success else txn.Failure)
        Response.Txn(succeeded, responses), tx

    let private execute command tx =
        match command with
        | Command.Put op -> put op tx
        | Command.Delete op -> delete op tx
        | Command.Txn txn -> transact txn tx
        | Command.Dummy -> Response.Dummy, tx

    let private start revision (state: State) = { At = revision; Entries = state.Entries; Effects = [] }

    /// Applies a command. It always takes the next revision, also if it changes nothing. The exception is a read-only transaction, which
    /// takes none and does not change the state.
    let apply (state: State) command : State * Reply =
        if Command.mutates command then
            let revision = state.Revision + 1L
            let response, tx = execute command (start revision state)

            { state with
                Revision = revision
                Entries = tx.Entries
                Changelog = Changelog.add revision (List.rev tx.Effects) state.Changelog },
            { Revision = revision; Response = response }
        else
            let response, _ = execute command (start state.Revision state)
            state, { Revision = state.Revision; Response = response }

    /// Reads the current state or an earlier one.
    let query (state: State) query : Reply =
        let response =
            match query with
            | Query.Range(op, filter) -> Response.Range(Reading.range op filter state.Entries)
            | Query.Txn txn when Txn.isReadOnly txn -> transact txn (start state.Revision state) |> fst
            | Query.Txn _ -> invalidArg (nameof query) "a transaction that can change something is a command, not a query"

        { Revision = state.Revision; Response = response }

    /// Applies the effects of the next revision, at another site or after a crash: the same changes as the command, without compares and
    /// reads.
    let replay (state: State) (revision, effects) =
        if revision <> state.Revision + 1L then
            invalidArg (nameof revision) $"revision {revision} does not follow {state.Revision}"

        apply state (Effect.toCommand effects) |> fst

    /// All pairs in key order, for comparing tables.
    let content (state: State) : KeyValue list = [ for key, entry in Map.toSeq state.Entries -> { Key = key; Entry = entry } ]

    /// Compacts the changelog below a revision. Each node does this independently; it does not affect the data.
    let compact oldest state = { state with Changelog = Changelog.compact oldest state.Changelog }
