namespace Regatta.Chaos.Report

open System
open System.IO
open System.Text.Json
open System.Text.Json.Serialization

/// The outcome of a call: Answered (done), Refused (certainly not done), Unknown (may have been done).
type Outcome =
    | Answered
    | Refused
    | Unknown

/// An injected fault. Times are seconds since the start of the run; Until is infinity if it was never removed. Target is its row in the
/// timeline: a node's name as in NodeEvent, a kind of links ("link of clients"), or another text. Note has the exact target and the result.
type Fault = { Kind: string; Target: string; From: float; Until: float; Note: string }

/// An event of a node: "started", "ready", "killed", "ended by itself: ...". The timeline uses the first word.
type NodeEvent = { Node: string; At: float; What: string }

/// The operations of one kind that ended in one second: their number by outcome, and the latencies of the answered ones in milliseconds.
type RateSample =
    { At: int
      Kind: string
      Answered: int
      Refused: int
      Unknown: int
      P50: float
      P99: float
      Max: float }

/// A call, in seconds since the start; Ended is infinity if it never returned.
type Call =
    { Client: string
      Node: string
      Kind: string
      What: string
      Answer: string
      Outcome: Outcome
      Began: float
      Ended: float }

/// Staleness of a node or site. Without milliseconds: unknown.
type Lag = { At: float; Node: string; Revisions: int64; Milliseconds: float option }

/// Void: too few operations to say anything.
type Verdict =
    | Passed
    | Failed
    | Void

/// Looked describes how much was checked ("210,332 calls of 24 clients against 91,204 revisions").
type Check = { Name: string; Verdict: Verdict; Looked: string; Found: string list }

/// The minimal core of a failing history, and the reason why it is impossible.
type Failure = { Check: string; Why: string; Core: Call list }

/// How often a kind of fault was injected successfully. A record has all kinds of faults, also those with 0.
type FaultCount = { Kind: string; Times: int; What: string }

/// All data of the report. Length is in seconds; Sites has the number of nodes of each site, the leader site first; Calls is a sample,
/// Operations has all.
type RunRecord =
    { Verdict: Verdict
      Why: string
      Command: string
      Seed: int
      Commit: string
      Machine: string
      Started: DateTimeOffset
      Length: float
      Sites: int list
      Operations: int64
      Planted: string option
      Checks: Check list
      Faults: Fault list
      FaultCounts: FaultCount list
      Nodes: NodeEvent list
      Rates: RateSample list
      Calls: Call list
      Lags: Lag list
      Failures: Failure list }

/// System.Text.Json supports no unions: a union without fields is written as its case's name.
module private UnionNames =
    let outcomes = [ "answered", Answered; "refused", Refused; "unknown", Unknown ]
    let verdicts = [ "passed", Passed; "failed", Failed; "void", Void ]

    let case cases (name: string) =
        match cases |> List.tryFind (fun (candidate, _) -> candidate = name) with
        | Some(_, case) -> case
        | None -> raise (JsonException $"\"{name}\" is none of {cases |> List.map fst}")

    let name cases case = cases |> List.find (fun (_, candidate) -> candidate = case) |> fst

type private OutcomeConverter() =
    inherit JsonConverter<Outcome>()
    override _.Read(reader, _, _) = reader.GetString() |> string |> UnionNames.case UnionNames.outcomes
    override _.Write(writer, value, _) = writer.WriteStringValue(UnionNames.name UnionNames.outcomes value)

type private VerdictConverter() =
    inherit JsonConverter<Verdict>()
    override _.Read(reader, _, _) = reader.GetString() |> string |> UnionNames.case UnionNames.verdicts
    override _.Write(writer, value, _) = writer.WriteStringValue(UnionNames.name UnionNames.verdicts value)

/// run.json: a record on disk, from which the page can be generated again.
[<CompilationRepresentation(CompilationRepresentationFlags.ModuleSuffix)>]
module RunRecord =
    let private options =
        let options =
            JsonSerializerOptions(
                NumberHandling = JsonNumberHandling.AllowNamedFloatingPointLiterals,
                UnmappedMemberHandling = JsonUnmappedMemberHandling.Disallow,
                RespectRequiredConstructorParameters = true
            )

        options.Converters.Add(OutcomeConverter())
        options.Converters.Add(VerdictConverter())
        options

    /// Writes the record as JSON; replaces an existing file.
    let write (path: string) (record: RunRecord) =
        use file = File.Create path
        JsonSerializer.Serialize(file, record, options)

    /// Reads the output of `write`; throws a JsonException for other files.
    let read (path: string) : RunRecord =
        use file = File.OpenRead path

        match JsonSerializer.Deserialize<RunRecord>(file, options) |> Option.ofObj with
        | Some record -> record
        | None -> raise (JsonException $"{path} holds no run")
