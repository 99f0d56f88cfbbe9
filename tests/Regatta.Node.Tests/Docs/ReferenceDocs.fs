namespace Regatta.Node.Tests

open System
open System.IO
open System.Text
open Grpc.Core
open Regatta.Api.Messages
open Regatta.Node.Options
open Regatta.Server

/// The generated reference documents. REGATTA_WRITE_DOCS=1 writes them.
module ReferenceDocs =
    /// Surprising behaviour of Go Regatta, and Regatta's.
    let private quirks =
        [ "`ResponseHeader.revision` of a read is 0", "every reply includes the revision that was read"
          "`create_revision` and `mod_revision` of a pair are always 0", "both are tracked, along with `version` (field 100)"
          "the revision filters of RangeRequest return UNIMPLEMENTED", "they are applied before `limit`"
          "with `limit`, `more` means that at least two more keys exist", "it means at least one"
          "DeleteRange of a range with `prev_kv` returns the first page only, and counts only that; everything is deleted",
          "the response is complete; if it would be too large, the call is rejected before anything is deleted"
          "a transaction that runs an empty branch returns revision 0", "it returns the transaction's revision"
          "IterateRange does not check the lengths of keys", "it checks them, as Range does"
          "DeleteRange does not check the length of `range_end`", "it does"
          "keys and values in transactions are not validated, even empty keys", "they are, as are `range_end` and comparisons"
          "Compare supports only VALUE; any other comparison is true if the key exists",
          "VERSION, CREATE and MOD also work, and are 0 for a missing key, which allows \"create if absent\". Others are rejected"
          "a table may have any name; one with `/` is stored but never listed", "table names are validated"
          "`logSize`, `dbSize` and `info` of Status are never set", "they are"
          "there is no grpc.health.v1", "it is available for the node, and for each table by name"
          "a revision of 0, or one that is never signalled, makes a call hang forever", "every wait ends at the call's deadline"
          "the range operations of a transaction have a page each, so its reply may be too large to be received",
          "they share one page; `more` says which one was truncated, and `count` is 1 for a single key that exists" ]

    let private keptQuirks =
        [ "`deleted` is 0 unless `count` or `prev_kv` is requested"
          "NOT_EQUAL on the value of a missing key is false"
          "a missing single key returns an empty response, not NOT_FOUND"
          "keys and values that are too long return FAILED_PRECONDITION, not INVALID_ARGUMENT"
          "an unknown table returns NOT_FOUND for KV calls and INVALID_ARGUMENT for Tables.Delete" ]

    /// The meaning of each status, and whether a write with it was applied.
    let private statusMeanings =
        [ "INVALID_ARGUMENT, FAILED_PRECONDITION", "The request is invalid. The message says why.", "no", "Correct the request."
          "NOT_FOUND, ALREADY_EXISTS", "The table does not exist, or already exists.", "no", "Check the name."
          "OUT_OF_RANGE", "The revision is compacted or does not exist yet.", "no", "Read the table again."
          "UNAUTHENTICATED, PERMISSION_DENIED", "A token is missing or wrong.", "no", "Send the token configured on the node."
          "UNIMPLEMENTED", "This port, node or leader site does not support the call.", "no", "See the message."
          "RESOURCE_EXHAUSTED",
          "The call exceeds a quota, or a limit on size, memory, disk space or open calls. The message says which.",
          "no",
          "Send less, or try again later."
          "UNAVAILABLE", "This node cannot serve the call now.", "no, if the trailer says so", "Try another node."
          "UNKNOWN, DEADLINE_EXCEEDED", "The outcome was not known in time.", "possibly", "Check with a read before you retry."
          "DATA_LOSS", "The table's files are damaged.", "no, unless the trailer says so", "See the node's log." ]

    let private services =
        [ "Tables", [ "Create"; "Delete"; "List" ]
          "Site", [ "MoveLeader"; "TableHash"; "Following"; "Adopt" ]
          "Cluster", [ "MemberList"; "Status" ] ]

    let private title (call: string) =
        match services |> List.tryFind (fun (_, calls) -> List.contains call calls) with
        | Some(service, _) -> $"{service}.{call}"
        | None when call = "any" -> "Any call"
        | None -> call

    let private constant (code: StatusCode) =
        let name = StringBuilder()

        for letter in code.ToString() do
            if Char.IsUpper letter && name.Length > 0 && code <> StatusCode.OK then name.Append '_' |> ignore

            name.Append(Char.ToUpperInvariant letter) |> ignore

        name.ToString()

    let private cell (text: string) = text.Replace("|", "\\|")

    let private generatedNotice =
        "<!-- Made by tests/Regatta.Node.Tests (REGATTA_WRITE_DOCS=1 dotnet run --project tests/Regatta.Node.Tests): do not edit. -->"

    let private section (lines: StringBuilder) (rows: Row list) (call: string) =
        lines.Append($"\n## {title call}\n\n| Condition | Status | Message |\n|---|---|---|\n") |> ignore

        for row in rows |> List.filter (fun row -> row.Call = call) do
            let message = if row.Message = "" then "" else $"`{cell row.Message}`"
            lines.Append($"| {cell row.When} | {constant row.Code} | {message} |\n") |> ignore

    /// The specific kinds of errors, with their summaries in the source.
    let private reasons () =
        let source = File.ReadAllLines(Path.Combine(__SOURCE_DIRECTORY__, "../../../src/Regatta.Server/ErrorKind.cs"))

        [ for kind in Enum.GetValues<ErrorKind>() do
              let general = ServerError(kind, "").GeneralKind

              if kind <> general then
                  let line = source |> Array.findIndex (fun text -> text.StartsWith $"    {kind} =")
                  let summary = source[line - 1].Split('<', '>')
                  $"| {V1Errors.ReasonOf kind} | {V1Errors.ReasonOf general} | {summary[2]} |" ]

    let apiErrors () =
        let lines = StringBuilder()
        let add (text: string) = lines.Append(text).Append('\n') |> ignore
        add generatedNotice
        add ""
        add "# Calls, status codes and limits"
        add ""

        add "This page lists the status codes that each call can return. Conditions are checked in the order shown, and the"
        add "first error is returned. In messages, `...` stands for variable text, and a *group* is a table's Raft group"
        add "(see the [glossary](glossary.md)). Every row is tested in `tests/Regatta.Node.Tests/Api/V1/CallCatalogue.fs`."

        add ""
        add "| Status | Meaning | Was the write applied? | What to do |"
        add "|---|---|---|---|"

        for codes, meaning, isApplied, advice in statusMeanings do
            add $"| {codes} | {meaning} | {isApplied} | {advice} |"

        add ""

        add "To find out whether a failed write took effect, check the `regatta-write-outcome` trailer. It is either"
        add "`not-applied` (safe to retry) or `applied` (do not retry). If UNAVAILABLE, UNKNOWN or DEADLINE_EXCEEDED arrives"
        add "without this trailer, the outcome is unknown: the connection may have broken, or a proxy may have answered."

        add ""

        add "Some calls have several steps. An earlier step can remain in effect after an error, even with `not-applied`:"
        add ""

        add "* A lock or campaign may stay queued and later succeed. Retry with the same lease, or revoke the lease. After"
        add "  UNKNOWN or DEADLINE_EXCEEDED on an etcd port, always revoke it, because the failed call may still delete its key."
        add "* A put with `ttl_seconds` may leave behind a lease with no keys, which expires on its own."
        add "* A restore may leave the table's name reserved. Retry on the same node, or restart that node."
        add "* A promotion or an adoption may have begun. `regatta status` shows it."
        add ""

        add "A node answers a write with an unknown outcome with UNKNOWN, because client libraries retry on UNAVAILABLE."
        add "Calls without a deadline use `api.default-deadline`. To make sure you learn the outcome, a node responds before the"
        add "deadline, with a margin of one fifth of the remaining time, up to 500 ms. The round-trip time must fit in that margin."
        add ""
        add "## Reasons"
        add ""
        add "Messages may change, so programs should check the reason. A node's errors carry a `google.rpc.ErrorInfo` with the"
        add "domain `regatta`: in the trailer `grpc-status-details-bin`, or in `details` of a Connect error. The reason is also in"
        add "`WatchEnd.error_reason`, in HTTP problems, and in `RegattaException.Reason`. etcd's ports send only etcd's errors."
        add "If none of these reasons applies, the reason is the name of the status, such as INVALID_ARGUMENT."
        add ""
        add "| Reason | Status | Meaning |"
        add "|---|---|---|"
        List.iter add (reasons ())
        add ""
        add "| Metadata | Meaning |"
        add "|---|---|"
        add "| `part` | What is TOO_LARGE: `key`, `range_end`, `value`, or the `reads` of a transaction. Or too many `deletes`. |"
        add "| `bytes`, `limit` | The length of that key, range end or value, and its limit. |"
        add "| `list`, `index` | The invalid part of a transaction: `compare`, `success` or `failure`, and its position from 0. |"
        add "| `line`, `problem` | The line of a release plan that is refused, and the message without the line. |"

        for call in CallCatalogue.rows |> List.map _.Call |> List.distinct do
            section lines CallCatalogue.rows call

        add ""
        add "## Limits"
        add ""
        add "| Option | Default | Description |"
        add "|---|---|---|"

        for option in OptionCatalog.All do
            if option.Name.StartsWith "limits." || option.Name.StartsWith "api.max" || option.Name = "api.default-deadline" then
                let unit = if option.Unit = "" then "" else " " + option.Unit
                add $"| `{option.Name}` | {option.Default}{unit} | {cell option.Description} |"

        add "| (fixed) | 1 to 128 characters | Table names use A-Z, a-z, 0-9, `.`, `_` and `-`, starting with a letter or digit. |"
        add ""
        add "## Differences from Go Regatta"
        add ""
        add "| In Go Regatta | In Regatta |"
        add "|---|---|"

        for inGo, inRegatta in quirks do
            add $"| {cell inGo} | {cell inRegatta} |"

        add ""
        add "Regatta keeps the following behaviour because it is visible to clients:"
        add ""

        for habit in keptQuirks do
            add $"* {habit}"

        lines.ToString()

    let options () =
        let lines = StringBuilder()
        let add (text: string) = lines.Append(text).Append('\n') |> ignore
        add generatedNotice
        add ""
        add "# Node options"
        add ""

        add "You can set each option with a flag (`--name value`), a key in the configuration file, or the environment variable"
        add "shown below. As in Go Regatta, the option's name in upper case also works as a variable. Sizes accept the suffixes"
        add "KiB, MiB and GiB. Write durations as `100ms`, `5s`, `1m30s` or `7d`."
        add ""
        add "| Option | Type | Default | Allowed values | Environment variable | Description |"
        add "|---|---|---|---|---|---|"

        for option in OptionCatalog.All do
            let value = if option.Default = "" then "" else $"`{option.Default}`"
            let unit = if option.Unit = "" then "" else " " + option.Unit
            let secret = if option.IsSecret then " This value is secret and is never displayed." else ""
            let alias = if isNull option.Alias then "" else $" Go Regatta's name `{option.Alias}` also works."

            let row =
                $"| `{option.Name}` | {option.Type} | {value} | {option.Range}{(if option.Range = String.Empty then String.Empty else unit)} | "

            add (row + $"`{option.EnvironmentNames[0]}` | {cell option.Description}{secret}{alias} |")

        lines.ToString()

    let documents = [ "api-errors.md", apiErrors; "options.md", options ]

    let directory = Path.GetFullPath(Path.Combine(__SOURCE_DIRECTORY__, "..", "..", "..", "docs", "reference"))

    let path (name: string) = Path.Combine(directory, name)

    let isWriting = Environment.GetEnvironmentVariable "REGATTA_WRITE_DOCS" = "1"
