/// Defects that the simulator finds and that are not mended yet. They are counted, and do not fail a run.
module Regatta.Simulator.KnownFindings

/// Each with the checks that show it, and the circumstance without which a finding is a new one.
let all =
    [ "recover-ignores-denial", [ "two leader sites"; "takeover"; "convergence" ], RefusalIgnored ]

let nameOf (finding: Finding) =
    all
    |> List.tryPick (fun (name, checks, circumstance) ->
        if List.contains finding.Check checks && List.contains circumstance finding.Circumstances then Some name else None)
