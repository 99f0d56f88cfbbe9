namespace Regatta.Chaos

/// All kinds of faults.
module Nemeses =
    let all =
        Toxics.all
        @ Partitions.all
        @ Packets.all
        @ Lag.all
        @ Relays.all
        @ Processes.all
        @ Power.all
        @ Copies.all
        @ Disks.all
        @ BitRot.all
        @ Clocks.all
        @ Leaders.all
        @ LeaderSites.all
        @ Tables.all

    /// Selects faults by name. A name that ends with a star selects all with that prefix. An unknown name is an error.
    let select (names: string list) : Result<Nemesis list, string> =
        let matching (name: string) =
            match name with
            | "all" -> all
            | name when name.EndsWith '*' -> all |> List.filter _.Name.StartsWith(name.TrimEnd '*', System.StringComparison.Ordinal)
            | name -> all |> List.filter (fun nemesis -> nemesis.Name = name)

        match names |> List.tryFind (matching >> List.isEmpty) with
        | Some unknown -> Error $"there is no fault called {unknown}; `list` shows them all"
        | None -> Ok(names |> List.collect matching |> List.distinctBy _.Name)
