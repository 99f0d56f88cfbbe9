namespace Regatta.Spec

/// Ranges and compares over the records of a table at one revision.
module Reading =
    /// The pairs of a range, in key order.
    let select (range: KeyRange) (entries: Map<Key, Entry>) : KeyValue list =
        let pair (key, entry) : KeyValue = { Key = key; Entry = entry }

        if KeyRange.isSingle range then
            [ match Map.tryFind range.Key entries with
              | Some entry -> pair (range.Key, entry)
              | None -> () ]
        else
            entries |> Map.toSeq |> Seq.filter (fst >> KeyRange.contains range) |> Seq.map pair |> Seq.toList

    let private passes filter entry =
        let above low revision = low <= 0L || low <= revision
        let below high revision = high <= 0L || revision <= high

        above filter.MinMod entry.ModRevision
        && below filter.MaxMod entry.ModRevision
        && above filter.MinCreate entry.CreateRevision
        && below filter.MaxCreate entry.CreateRevision

    /// The complete answer to a range, independent of paging. Filters are applied before the limit: filtered keys do not count towards the
    /// limit or `More`. With CountOnly the count stops at the limit and `More` is set.
    let range (op: RangeOp) (filter: RevisionFilter) entries : RangeReply =
        let matching = select op.Range entries |> List.filter (fun kv -> passes filter kv.Entry)
        let total = int64 matching.Length
        let count = if op.Limit > 0L then min op.Limit total else total

        let kvs =
            match op.Projection with
            | Projection.Full -> List.truncate (int count) matching
            | Projection.KeysOnly ->
                List.truncate (int count) matching |> List.map (fun kv -> { kv with Entry = { kv.Entry with Value = Bytes.Empty } })
            | Projection.CountOnly -> []

        { Kvs = kvs; More = total > count; Count = count }

    let private satisfies relation order =
        match relation with
        | Relation.Equal -> order = 0
        | Relation.NotEqual -> order <> 0
        | Relation.Greater -> order > 0
        | Relation.Less -> order < 0

    /// Whether a compare holds. A count is about the whole range. For other operands every key must match, and an empty range is false.
    /// A missing single key has no value, so even NotEqual is false. Its version and revisions are 0, so "create if absent" can be a
    /// compare.
    let holds (comparison: Compare) entries =
        let selected = select comparison.Range entries |> List.map _.Entry
        let against operand stored = satisfies comparison.Relation (compare stored operand)
        let all matches = not selected.IsEmpty && List.forall matches selected
        let isMissing = selected.IsEmpty && KeyRange.isSingle comparison.Range
        let number (field: Entry -> int64) operand = if isMissing then against operand 0L else all (field >> against operand)

        match comparison.Operand with
        | Operand.Value value -> all (fun entry -> against value entry.Value)
        | Operand.Version version -> number _.Version version
        | Operand.CreateRevision revision -> number _.CreateRevision revision
        | Operand.ModRevision revision -> number _.ModRevision revision
        | Operand.Count count -> against count (int64 selected.Length)
        | Operand.Exists -> not selected.IsEmpty
