/// Decides whether a resource grows. Pure.
module Regatta.Chaos.Growth

/// A level may rise by `Slack`, or by the share `SlackShare` of itself, whichever is more.
type Resource = { Label: string; Slack: float; SlackShare: float }

let memory = { Label = "memory (MiB)"; Slack = 8.0; SlackShare = 0.1 }
let heap = { Label = "managed heap (MiB)"; Slack = 4.0; SlackShare = 0.1 }
let descriptors = { Label = "file descriptors"; Slack = 10.0; SlackShare = 0.0 }
let threads = { Label = "threads"; Slack = 4.0; SlackShare = 0.0 }
let files = { Label = "files and directories"; Slack = 10.0; SlackShare = 0.0 }
let diskSpace = { Label = "size of files (MiB)"; Slack = 8.0; SlackShare = 0.0 }
let backups = { Label = "stored backups"; Slack = 1.0; SlackShare = 0.0 }

/// With the levels of the second, third and last quarter of the run.
type Trend =
    | Level of float list
    | Grows of float list
    | TooFewSamples

let private minSamples = 10

/// The values of the second, third and last quarter of a run. In the first one, caches and logs fill up. Times are in seconds.
let quarters (length: float) (samples: (float * 'a) list) : 'a list list =
    [ for quarter in 1..3 ->
          [ for at, value in samples do
                if min 3 (int (4.0 * at / length)) = quarter then yield value ] ]

/// Garbage, compactions and faults make peaks, but a leak also lifts the troughs. The minimum would depend on a single sample.
let private lowerQuartile (values: float list) = List.sort values |> List.item (values.Length / 4)

let judge (resource: Resource) (length: float) (samples: (float * float) list) =
    let parts = quarters length samples

    if parts |> List.exists (fun values -> values.Length < minSamples) then
        TooFewSamples
    else
        let levels = List.map lowerQuartile parts
        let allowed = levels.Head + max resource.Slack (resource.SlackShare * levels.Head)
        if List.last levels > allowed then Grows levels else Level levels
