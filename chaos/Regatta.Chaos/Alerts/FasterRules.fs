/// The rules of docs/monitoring/alerts.yaml with shorter durations, so that a run does not take days.
module Regatta.Chaos.FasterRules

open System
open System.IO
open System.Text.RegularExpressions
open Regatta.Testing.Nodes

let path = Path.Combine(Build.repository, "docs", "monitoring", "alerts.yaml")

let private duration (m: Match) =
    let unit =
        match m.Groups[2].Value with
        | "s" -> TimeSpan.FromSeconds 1.0
        | "m" -> TimeSpan.FromMinutes 1.0
        | "h" -> TimeSpan.FromHours 1.0
        | other -> failwith $"{path}: the unit {other} is not known"

    unit * float m.Groups[1].Value

/// Divides how long a condition must hold (`for:`), and the ranges of expressions. Thresholds stay the same.
let speedUp (factor: float) (rules: string) =
    Regex.Replace(rules, @"(?<=\bfor: |\[)(\d+)([a-z])\b", (fun m -> $"{int64 (duration m / factor).TotalMilliseconds}ms"))

/// The longest `for:` of the rules, divided.
let maxForDuration (factor: float) =
    Regex.Matches(File.ReadAllText path, @"\bfor: (\d+)([a-z])\b")
    |> Seq.map duration
    |> Seq.max
    |> (fun longest -> longest / factor)
