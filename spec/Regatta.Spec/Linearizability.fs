namespace Regatta.Spec

open System
open System.Collections.Generic

/// The effect of a call on one key.
type Access =
    {
        /// The value that it read, None for a missing key; nothing if the client did not get it.
        Observed: Value option voption
        /// The values that it may have written: none for a read, several for a call whose executed branch is unknown.
        MayWrite: Value option list
        Began: int64
        /// None: the outcome is unknown, so it may take effect at any later time, or never.
        Ended: int64 option
    }

/// Searches for a linearization in which each key is a register: every call takes effect between its start and its end, and every read
/// returns the last written value. It uses neither revisions nor other parts of the answers. The algorithm is Wing and Gong's with Lowe's
/// cache of visited states. Exponential in the worst case; nearly linear if few calls overlap.
module Linearizability =
    /// A state of the search: the calls that have taken effect, and the key's value.
    [<Struct; CustomEquality; NoComparison>]
    type private SearchState =
        { Words: uint64 array
          Value: int }

        override this.GetHashCode() =
            let mutable hash = HashCode()

            for word in this.Words do
                hash.Add word

            hash.Add this.Value
            hash.ToHashCode()

        override this.Equals other =
            match other with
            | :? SearchState as other -> this.Value = other.Value && this.Words.AsSpan().SequenceEqual(ReadOnlySpan other.Words)
            | _ -> false

    /// The set of calls that have taken effect. Ended calls are ordered by their start, so the set is almost a prefix.
    type private LinearizedSet(ended: int, pendingCount: int) =
        let closed = Array.create ended false
        let pending = Array.create pendingCount false
        let mutable low = 0
        let mutable remaining = ended
        member _.IsComplete = remaining = 0
        /// All ended calls before this index have taken effect.
        member _.Low = low
        member _.Has index = if index < ended then closed[index] else pending[index - ended]

        member _.Set(index, value) =
            if index >= ended then
                pending[index - ended] <- value
            else
                closed[index] <- value
                remaining <- if value then remaining - 1 else remaining + 1
                if not value then low <- min low index

                while low < ended && closed[low] do
                    low <- low + 1

        /// The states of the open calls, the first ended call without effect, and the states of the later ones up to the last with effect.
        member _.Words(limit: int) =
            let bits (flags: bool array) from upTo =
                [| for start in from..64..upTo ->
                       let mutable word = 0UL

                       for i in start .. min upTo (start + 63) do
                           if flags[i] then word <- word ||| (1UL <<< (i - start))

                       word |]

            let tail = bits closed low (min limit ended - 1)
            let last = tail |> Array.tryFindIndexBack ((<>) 0UL) |> Option.defaultValue -1
            Array.concat [ bits pending 0 (pendingCount - 1); [| uint64 low |]; Array.truncate (last + 1) tail ]

    /// Values as numbers; 0 is a missing key.
    let private number () =
        let numbers = Dictionary<Value, int>()

        function
        | None -> 0
        | Some value ->
            match numbers.TryGetValue value with
            | true, n -> n
            | _ ->
                numbers[value] <- numbers.Count + 1
                numbers.Count

    /// Whether a linearization exists. `first` is the value before all calls.
    let search (first: Value option) (accesses: Access list) =
        let number = number ()
        let ended = accesses |> List.filter _.Ended.IsSome |> List.sortBy _.Began |> Array.ofList
        // A write of unknown outcome whose value was never read does not influence the check.
        let observed =
            HashSet
                [ for access in accesses do
                      match access.Observed with
                      | ValueSome(Some value) -> value
                      | _ -> () ]

        let isRelevant access =
            access.MayWrite
            |> List.exists (function
                | Some value -> observed.Contains value
                | None -> true)

        let pending =
            accesses
            |> List.filter (fun access -> access.Ended.IsNone && isRelevant access)
            |> List.sortBy (fun access -> access.MayWrite, access.Began)
            |> Array.ofList

        let all = Array.append ended pending

        let reads =
            all
            |> Array.map (fun access ->
                match access.Observed with
                | ValueSome value -> number value
                | ValueNone -> -1)

        let writes = all |> Array.map (fun access -> access.MayWrite |> List.map number |> Array.ofList)
        let starts = all |> Array.map _.Began
        let ends = all |> Array.map (fun access -> defaultArg access.Ended Int64.MaxValue)
        let linearized = LinearizedSet(ended.Length, pending.Length)
        let visited = HashSet<SearchState>()
        // For each call that has taken effect: its index, the index of its written value, and the previous value.
        let path = Stack<struct (int * int * int)>()

        /// A call cannot take effect if it started after the end of another one that has not taken effect yet.
        let horizon () =
            let mutable earliest = Int64.MaxValue
            let mutable index = linearized.Low

            while index < ended.Length && starts[index] <= earliest do
                if not (linearized.Has index) then earliest <- min earliest ends[index]
                index <- index + 1

            earliest, index

        /// Open calls that change nothing are postponed; of equal ones the first one is tried first.
        let isRedundant index value =
            index >= ended.Length
            && (Array.forall ((=) value) writes[index]
                || (index > ended.Length && writes[index] = writes[index - 1] && not (linearized.Has(index - 1))))

        /// The next call to try from this index on, and the value that it writes.
        let rec next value (earliest, limit) index choice =
            if index >= all.Length then
                ValueNone
            elif index < linearized.Low then
                next value (earliest, limit) linearized.Low 0
            elif index >= limit && index < ended.Length then
                next value (earliest, limit) ended.Length 0
            elif
                linearized.Has index
                || isRedundant index value
                || starts[index] > earliest
                || (reads[index] >= 0 && reads[index] <> value)
            then
                next value (earliest, limit) (index + 1) 0
            elif writes[index].Length = 0 && choice = 0 then
                ValueSome(struct (index, choice, value))
            elif choice < writes[index].Length then
                ValueSome(struct (index, choice, writes[index][choice]))
            else
                next value (earliest, limit) (index + 1) 0

        let rec go value index choice =
            if linearized.IsComplete then
                true
            else
                let earliest, limit = horizon ()

                match next value (earliest, limit) index choice with
                | ValueSome(struct (index, choice, written)) ->
                    linearized.Set(index, true)

                    if visited.Add { Words = linearized.Words limit; Value = written } then
                        path.Push(struct (index, choice, value))
                        go written 0 0
                    else
                        linearized.Set(index, false)
                        go value index (choice + 1)
                | ValueNone when path.Count = 0 -> false
                | ValueNone ->
                    let struct (index, choice, before) = path.Pop()
                    linearized.Set(index, false)
                    go before index (choice + 1)

        go (number first) 0 0

    let private keysInRange (range: KeyRange) keys =
        if KeyRange.isSingle range then [ range.Key ] else keys |> List.filter (KeyRange.contains range)

    /// The result of a range for each key; none if the range may have been truncated before the key.
    let private observedBy keys (op: RangeOp) (result: RangeReply) =
        let isComplete = op.Projection = Projection.Full && not result.More
        let values = Map.ofList [ for kv in result.Kvs -> kv.Key, kv.Entry.Value ]
        [ if isComplete then for key in keysInRange op.Range keys -> key, Map.tryFind key values ]

    /// The effect of a branch's operations on each key: the value that the first operation observed before any write, and the value that
    /// the last one left.
    let private branch keys (ops: (Op * Response option) list) =
        let merge acc (key, observed: Value option voption, written: Value option option) =
            let oldObserved, oldWritten = Map.tryFind key acc |> Option.defaultValue (ValueNone, None)
            let first = if oldObserved.IsSome || oldWritten.IsSome then oldObserved else observed
            Map.add key (first, (if written.IsSome then written else oldWritten)) acc

        let effectsOf op =
            match op with
            | Op.Put put, Some(Response.Put previous) when put.PrevKv ->
                [ put.Key, ValueSome(previous |> Option.map _.Entry.Value), Some(Some put.Value) ]
            | Op.Put put, _ -> [ put.Key, ValueNone, Some(Some put.Value) ]
            | Op.Delete delete, Some(Response.Delete(_, previous)) when delete.PrevKv ->
                [ for key in keysInRange delete.Range keys ->
                      key, ValueSome(previous |> List.tryFind (fun kv -> kv.Key = key) |> Option.map _.Entry.Value), Some None ]
            | Op.Delete delete, _ -> [ for key in keysInRange delete.Range keys -> key, ValueNone, Some None ]
            | Op.Range range, Some(Response.Range result) ->
                [ for key, value in observedBy keys range result -> key, ValueSome value, None ]
            | Op.Range _, _ -> []

        ops |> List.collect effectsOf |> List.fold merge Map.empty

    let private ofTxn keys (txn: Txn) response =
        match response with
        | Some(Response.Txn(succeeded, responses)) ->
            let ops = if succeeded then txn.Success else txn.Failure
            // The other checker verifies that the numbers of answers and operations match.
            [ branch keys (Seq.zip ops (Seq.map Some responses) |> List.ofSeq) ]
        | _ -> [ for ops in [ txn.Success; txn.Failure ] -> branch keys [ for op in ops -> op, None ] ]

    let private branchesOf keys request response =
        match request with
        | Request.Write(Command.Put op) -> [ branch keys [ Op.Put op, response ] ]
        | Request.Write(Command.Delete op) -> [ branch keys [ Op.Delete op, response ] ]
        | Request.Write(Command.Txn txn)
        | Request.Read(Query.Txn txn) -> ofTxn keys txn response
        | Request.Read(Query.Range(op, filter)) when filter = RevisionFilter.None -> [ branch keys [ Op.Range op, response ] ]
        | Request.Write Command.Dummy
        | Request.Read(Query.Range _)
        | Request.LocalRead _ -> []

    /// The effects of the calls on each of these keys, as far as their clients know them. Local reads and compares are left out, because
    /// this order does not apply to them.
    let accesses (keys: Key list) (calls: Observation list) : Map<Key, Access list> =
        let ofCall call =
            let ended, response =
                match call.Outcome with
                | Outcome.Answered reply -> Some call.Ended, Some reply.Response
                | Outcome.Unknown
                | Outcome.Refused -> None, None

            let branches = if call.Outcome = Outcome.Refused then [] else branchesOf keys call.Request response

            [ for key in branches |> List.collect (Map.toList >> List.map fst) |> List.distinct do
                  let keyEffects = branches |> List.choose (Map.tryFind key)

                  let access =
                      { Observed = fst keyEffects.Head
                        MayWrite = keyEffects |> List.choose snd
                        Began = call.Began
                        Ended = ended }
                  // A read without an answer has no effect.
                  if ended.IsSome || not access.MayWrite.IsEmpty then key, access ]

        calls |> List.collect ofCall |> List.groupBy fst |> List.map (fun (key, group) -> key, List.map snd group) |> Map.ofList

    /// The keys without a linearization.
    let check (first: State) (calls: Observation list) : Key list =
        let mentioned op =
            match op with
            | Op.Put put -> [ put.Key ]
            | Op.Delete delete when KeyRange.isSingle delete.Range -> [ delete.Range.Key ]
            | Op.Range range when KeyRange.isSingle range.Range -> [ range.Range.Key ]
            | Op.Delete _
            | Op.Range _ -> []

        let keysOf call =
            match call.Request with
            | Request.Write(Command.Put op) -> [ op.Key ]
            | Request.Write(Command.Delete op) -> mentioned (Op.Delete op)
            | Request.Write(Command.Txn txn)
            | Request.Read(Query.Txn txn) -> List.collect mentioned (txn.Success @ txn.Failure)
            | Request.Read(Query.Range(op, _)) -> mentioned (Op.Range op)
            | Request.Write Command.Dummy
            | Request.LocalRead _ -> []

        let rec keysIn response =
            match response with
            | Response.Range result -> result.Kvs |> List.map _.Key
            | Response.Delete(_, previous) -> previous |> List.map _.Key
            | Response.Put previous -> previous |> Option.map _.Key |> Option.toList
            | Response.Txn(_, responses) -> List.collect keysIn responses
            | Response.Dummy -> []

        let answered = calls |> List.choose Observation.reply |> List.collect (_.Response >> keysIn)
        let keys = List.distinct (List.collect keysOf calls @ answered @ [ for key, _ in Map.toList first.Entries -> key ])

        [ for KeyValue(key, accesses) in accesses keys calls do
              let value = Map.tryFind key first.Entries |> Option.map _.Value
              if not (search value accesses) then key ]
