/// A strict parser of Prometheus' text format, version 0.0.4. It also refuses names that violate Prometheus' conventions.
module Regatta.Node.Tests.Exposition

open System
open System.Globalization
open System.Text

type Sample = { Name: string; Labels: (string * string) list; Value: float }

type Family = { Name: string; Type: string; Samples: Sample list }

exception Malformed of reason: string

let private refuse reason = raise (Malformed reason)
let private isNameStart c = Char.IsAsciiLetter c || c = '_' || c = ':'
let private isNamePart c = isNameStart c || Char.IsAsciiDigit c

let private number (text: string) =
    match text with
    | "+Inf" -> Double.PositiveInfinity
    | "-Inf" -> Double.NegativeInfinity
    | "NaN" -> Double.NaN
    | _ ->
        match Double.TryParse(text, NumberStyles.Float, CultureInfo.InvariantCulture) with
        | true, value -> value
        | _ -> refuse $"'{text}' is no number"

/// The longest name that the line has at this place, and where it ends.
let private name (line: string) (from: int) =
    let mutable upTo = from

    while upTo < line.Length && (if upTo = from then isNameStart line[upTo] else isNamePart line[upTo]) do
        upTo <- upTo + 1

    if upTo = from then refuse $"a name is missing at {from}: {line}"
    line.Substring(from, upTo - from), upTo

/// Parses a label's value after its opening quote, and returns the position of the closing one.
let private quoted (line: string) (from: int) =
    let value = StringBuilder()

    let rec go at =
        if at >= line.Length then refuse $"a quote is not closed: {line}"

        match line[at] with
        | '"' -> at
        | '\\' ->
            match (if at + 1 < line.Length then line[at + 1] else ' ') with
            | 'n' -> value.Append '\n' |> ignore
            | '\\'
            | '"' as c -> value.Append c |> ignore
            | _ -> refuse $"an unknown escape: {line}"

            go (at + 2)
        | c ->
            value.Append c |> ignore
            go (at + 1)

    let closing = go from
    value.ToString(), closing

let private sample (line: string) =
    let metric, upTo = name line 0

    let rec labels at found =
        let label, equals = name line at
        if line.Substring equals |> _.StartsWith("=\"") |> not then refuse $"a label without a value: {line}"
        let value, closing = quoted line (equals + 2)

        match line.Substring(closing + 1) with
        | rest when rest.StartsWith ',' -> labels (closing + 2) ((label, value) :: found)
        | rest when rest.StartsWith '}' -> List.rev ((label, value) :: found), closing + 2
        | _ -> refuse $"labels are not closed: {line}"

    let labels, upTo =
        match line.Substring upTo with
        | rest when rest.StartsWith "{}" -> [], upTo + 2
        | rest when rest.StartsWith '{' -> labels (upTo + 1) []
        | _ -> [], upTo

    if List.distinctBy fst labels <> labels then refuse $"a label twice: {line}"

    match line.Substring(upTo).Split ' ' with
    | [| ""; value |] -> { Name = metric; Labels = labels; Value = number value }
    | _ -> refuse $"a sample is a name, labels and a value: {line}"

let private checkHistogram family =
    let named suffix = family.Samples |> List.filter (fun sample -> sample.Name = family.Name + suffix)
    let others sample = sample.Labels |> List.filter (fun (label, _) -> label <> "le")

    let bound sample =
        match sample.Labels |> List.tryFind (fun (label, _) -> label = "le") with
        | Some(_, text) -> number text
        | None -> refuse $"{family.Name}: a bucket without le"

    if List.isEmpty (named "_bucket") && not (List.isEmpty family.Samples) then
        refuse $"{family.Name}: a histogram without buckets"

    for series, buckets in named "_bucket" |> List.groupBy others do
        let single suffix =
            match named suffix |> List.filter (fun sample -> sample.Labels = series) with
            | [ sample ] -> sample.Value
            | _ -> refuse $"{family.Name}: not one {suffix} of %A{series}"

        let bounds = List.map bound buckets
        if List.distinct (List.sort bounds) <> bounds then refuse $"{family.Name}: bounds do not ascend"
        if List.last bounds <> Double.PositiveInfinity then refuse $"{family.Name}: no bucket +Inf"
        let counts = buckets |> List.map _.Value
        if List.sort counts <> counts then refuse $"{family.Name}: buckets are not cumulative"
        if single "_count" <> List.last counts then refuse $"{family.Name}: the count is not that of +Inf"
        if single "_sum" < 0.0 then refuse $"{family.Name}: a negative sum"

let private suffixes family =
    match family.Type with
    | "histogram" -> [ "_bucket"; "_sum"; "_count" ]
    | "summary" -> [ ""; "_sum"; "_count" ]
    | "counter"
    | "gauge" -> [ "" ]
    | other -> refuse $"{family.Name}: type '{other}' is unknown"

let private checkConventions family =
    let words = family.Name.Split '_' |> List.ofArray
    let last = if List.last words = "total" then words[words.Length - 2] else List.last words
    let units = [ "milliseconds"; "ms"; "microseconds"; "minutes"; "hours"; "kilobytes"; "megabytes"; "mib" ]

    if (family.Type = "counter") <> family.Name.EndsWith "_total" then
        refuse $"{family.Name}: _total is for counters, and for all of them"

    if units |> List.exists (fun name -> List.contains name words) then refuse $"{family.Name}: not in a base unit"

    for unit in [ "seconds"; "bytes" ] do
        if List.contains unit words && last <> unit then refuse $"{family.Name}: the unit is not at the end"

    if List.contains "duration" words && last <> "seconds" then refuse $"{family.Name}: a duration in no unit"
    if family.Type = "summary" then refuse $"{family.Name}: quantiles of several nodes cannot be added up; use a histogram"

let private check family =
    for sample in family.Samples do
        if suffixes family |> List.exists (fun suffix -> sample.Name = family.Name + suffix) |> not then
            refuse $"{sample.Name} is not of the family {family.Name}"

    if family.Samples |> List.distinctBy (fun sample -> sample.Name, List.sort sample.Labels) |> (<>) family.Samples then
        refuse $"{family.Name}: a series twice"

    if family.Type = "histogram" then checkHistogram family

    if family.Type = "counter" && family.Samples |> List.exists (fun sample -> sample.Value < 0.0) then
        refuse $"{family.Name}: a negative counter"

    checkConventions family
    family

/// All families, in their order.
let read (text: string) =
    if not (text.EndsWith '\n') then refuse "the last line has no end"

    let rec families (lines: string list) found =
        match lines with
        | [] -> List.rev found
        | kind :: help :: rest when help.StartsWith "# HELP " && kind.StartsWith "# TYPE " ->
            match kind.Split ' ' with
            | [| _; _; metric; kind |] when (help + " ").StartsWith $"# HELP {metric} " ->
                if found |> List.exists (fun family -> family.Name = metric) then refuse $"{metric}: a family twice"
                let samples = rest |> List.takeWhile (fun line -> not (line.StartsWith '#'))
                let family = { Name = metric; Type = kind; Samples = List.map sample samples }
                families (List.skip samples.Length rest) (check family :: found)
            | _ -> refuse $"HELP and TYPE are not of one family: {kind}"
        | line :: _ -> refuse $"a family begins with TYPE and HELP: {line}"

    families (text.Substring(0, text.Length - 1).Split '\n' |> List.ofArray) []
