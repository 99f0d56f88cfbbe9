namespace Regatta.Chaos.Report

open System
open System.Collections.Generic
open System.IO
open System.Text
open System.Text.Json

/// A list of all distinct texts; rows refer to them by index.
type private StringTable() =
    let indexes = Dictionary<string, int>()
    let texts = List<string>()
    member _.All = texts

    member _.Intern(text: string) =
        match indexes.TryGetValue text with
        | true, index -> index
        | _ ->
            indexes[text] <- texts.Count
            texts.Add text
            texts.Count - 1

/// The data of the graphs as a JSON object. Rows have no field names, so that an hour's data stays small. System.Text.Json escapes <, > and
/// &, so it can be in a script block. Read by report.js (data.js).
module internal PageData =
    /// Texts of a sampled call are shortened to this many characters; those of a failing history are complete.
    let private maxTextLength = 160

    let private number (json: Utf8JsonWriter) (digits: int) (value: float) =
        if Double.IsFinite value then json.WriteNumberValue(Math.Round(value, digits)) else json.WriteNullValue()

    let private seconds json value = number json 5 value
    let private milliseconds json value = number json 2 value

    let private rows (json: Utf8JsonWriter) (name: string) (items: 'item list) row =
        json.WriteStartArray name

        for item in items do
            json.WriteStartArray()
            row item
            json.WriteEndArray()

        json.WriteEndArray()

    let private fault (json: Utf8JsonWriter) (texts: StringTable) (fault: Fault) =
        json.WriteNumberValue(texts.Intern fault.Kind)
        json.WriteNumberValue(texts.Intern fault.Target)
        seconds json fault.From
        seconds json fault.Until
        json.WriteNumberValue(texts.Intern fault.Note)

    let private event (json: Utf8JsonWriter) (texts: StringTable) (event: NodeEvent) =
        json.WriteNumberValue(texts.Intern event.Node)
        seconds json event.At
        json.WriteNumberValue(texts.Intern event.What)

    let private rate (json: Utf8JsonWriter) (texts: StringTable) (second: RateSample) =
        json.WriteNumberValue second.At
        json.WriteNumberValue(texts.Intern second.Kind)
        json.WriteNumberValue second.Answered
        json.WriteNumberValue second.Refused
        json.WriteNumberValue second.Unknown
        milliseconds json second.P50
        milliseconds json second.P99
        milliseconds json second.Max

    let private outcome outcome =
        match outcome with
        | Answered -> 0
        | Refused -> 1
        | Unknown -> 2

    let private call (json: Utf8JsonWriter) (texts: StringTable) (text: string -> string) (call: Call) =
        for part in [ call.Client; call.Node; call.Kind; text call.What; text call.Answer ] do
            json.WriteNumberValue(texts.Intern part)

        json.WriteNumberValue(outcome call.Outcome)
        seconds json call.Began
        seconds json call.Ended

    let private lag (json: Utf8JsonWriter) (texts: StringTable) (lag: Lag) =
        number json 2 lag.At
        json.WriteNumberValue(texts.Intern lag.Node)
        json.WriteNumberValue lag.Revisions
        milliseconds json (lag.Milliseconds |> Option.defaultValue nan)

    let private write (json: Utf8JsonWriter) (record: RunRecord) =
        let texts = StringTable()
        json.WriteStartObject()
        json.WriteNumber("length", (if Double.IsFinite record.Length then record.Length else 0.0))
        rows json "faults" record.Faults (fault json texts)
        rows json "events" record.Nodes (event json texts)
        rows json "rates" record.Rates (rate json texts)
        rows json "calls" record.Calls (call json texts (Show.truncate maxTextLength))
        rows json "core" (record.Failures |> List.collect _.Core) (call json texts id)
        rows json "lags" record.Lags (lag json texts)
        json.WriteStartArray "texts"
        texts.All |> Seq.iter json.WriteStringValue
        json.WriteEndArray()
        json.WriteEndObject()

    let toJson record =
        use memory = new MemoryStream()

        do
            use json = new Utf8JsonWriter(memory)
            write json record

        Encoding.UTF8.GetString(memory.GetBuffer(), 0, int memory.Length)
