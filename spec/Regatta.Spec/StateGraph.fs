namespace Regatta.Spec

open System.Collections.Generic

/// The state graph of a very small table, in which every command can be tried in every state. The result is a path through the whole graph
/// for testing a table.
module StateGraph =
    let private relations = [ Relation.Equal; Relation.NotEqual; Relation.Greater; Relation.Less ]
    let private put key value prevKv = Op.Put { Key = key; Value = value; PrevKv = prevKv }
    let private delete range prevKv count = Op.Delete { Range = range; PrevKv = prevKv; Count = count }

    /// Ranges of all keys and of some keys.
    let private ranges (keys: Key list) =
        [ KeyRange.all; KeyRange.between keys.Head (List.last keys); KeyRange.between (List.last keys) keys.Head ]

    /// All kinds of commands with these keys and values; the simplest first.
    let commands (keys: Key list) (values: Value list) =
        let operands =
            [ Operand.Value values.Head; Operand.Version 1L; Operand.CreateRevision 0L; Operand.ModRevision 1L; Operand.Exists ]

        let after key = keys |> List.tryFind (fun other -> other > key) |> Option.defaultValue keys.Head
        let txn compares success failure = Command.Txn { Compares = compares; Success = success; Failure = failure }
        let readAll projection limit = Op.Range { Range = KeyRange.all; Limit = limit; Projection = projection }

        [| for key in keys do
               for value in values do
                   Command.Put { Key = key; Value = value; PrevKv = false }
                   Command.Put { Key = key; Value = value; PrevKv = true }

               for prevKv, count in [ false, false; false, true; true, false ] do
                   Command.Delete { Range = KeyRange.single key; PrevKv = prevKv; Count = count }

           for range in ranges keys do
               Command.Delete { Range = range; PrevKv = false; Count = false }
               Command.Delete { Range = range; PrevKv = true; Count = true }

           Command.Dummy
           txn [] [] [ put keys.Head values.Head false ]

           for key in keys do
               let other = after key
               // Each operation sees the earlier ones.
               txn [] [ put key values.Head true; put key (List.last values) true; readAll Projection.Full 0L ] []
               txn [] [ put key values.Head false; delete (KeyRange.single key) true true; readAll Projection.KeysOnly 1L ] []
               txn [] [ delete KeyRange.all false true; put key values.Head true; readAll Projection.CountOnly 0L ] []

               for range in [ KeyRange.single key; KeyRange.between keys.Head (after key) ] do
                   for relation in relations do
                       for operand in operands do
                           txn
                               [ { Range = range; Relation = relation; Operand = operand } ]
                               [ put other (List.last values) true; readAll Projection.Full 1L ]
                               [ delete (KeyRange.single other) true false; put key values.Head false ] |]

    /// All kinds of queries.
    let queries (keys: Key list) =
        let filters = [ RevisionFilter.None; { RevisionFilter.None with MinMod = 2L }; { RevisionFilter.None with MaxCreate = 3L } ]

        [ for range in KeyRange.single keys.Head :: ranges keys do
              for limit in [ 0L; 1L ] do
                  for projection in [ Projection.Full; Projection.KeysOnly; Projection.CountOnly ] do
                      for filter in filters do
                          Query.Range({ Range = range; Limit = limit; Projection = projection }, filter) ]

    /// States are equivalent if they have the same keys and values, each put once or more than once. Revisions are ignored, because they
    /// only increase.
    let shape (state: State) = [ for KeyValue(key, entry) in state.Entries -> key, entry.Value, min entry.Version 2L ]

    /// A path from the empty table that applies every command in every reachable class of states. Returns the commands, each with its
    /// class.
    let walk (commands: Command array) =
        let tried = Dictionary<_, bool array>()

        let triedIn shape =
            match tried.TryGetValue shape with
            | true, flags -> flags
            | _ ->
                let fresh = Array.create commands.Length false
                tried.Add(shape, fresh)
                fresh

        /// The shortest path from a state to one with an untried command.
        let pathFrom state =
            let seen = HashSet [ shape state ]
            let queue = Queue [ state, [] ]
            let mutable found = None

            while found.IsNone && queue.Count > 0 do
                let current, path = queue.Dequeue()

                if Array.contains false (triedIn (shape current)) then
                    found <- Some(List.rev path)
                else
                    for command in commands do
                        let next, _ = Table.apply current command
                        if seen.Add(shape next) then queue.Enqueue(next, command :: path)

            found

        let steps = List()

        let take state command =
            steps.Add(command, shape state)
            Table.apply state command |> fst

        let rec follow state =
            let flags = triedIn (shape state)

            match Array.tryFindIndex not flags with
            | Some index ->
                flags[index] <- true
                follow (take state commands[index])
            | None ->
                match pathFrom state with
                | Some path -> follow (List.fold take state path)
                | None -> ()

        follow (Table.create Generate.incarnation)
        List.ofSeq steps
