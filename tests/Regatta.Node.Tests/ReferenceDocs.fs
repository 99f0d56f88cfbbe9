namespace Regatta.Node.Tests

open System
open System.IO
open System.Text
open Grpc.Core
open Regatta.Node.Options

/// The generated reference documents. REGATTA_WRITE_DOCS=1 writes them.
module ReferenceDocs =
    /// Surprising behaviour of Go Regatta, and Regatta's.
    let private quirks =
        [ "`ResponseHeader.revision` of a read is 0", "every reply carries the revision of the state that it shows"
          "`create_revision` and `mod_revision` of a pair are always 0", "both are kept, and `version` (field 100) with them"
          "the revision filters of RangeRequest end with UNIMPLEMENTED", "they work, before `limit`"
          "with `limit`, `more` means that at least two further keys exist", "it means at least one"
          "DeleteRange of a range with `prev_kv` returns the first page only, and counts only that; everything is deleted",
          "the answer is complete; if it would not fit into a reply, the call is refused before anything is deleted"
          "a transaction whose taken branch is empty returns revision 0", "it returns the revision that it took"
          "IterateRange does not check the lengths of keys", "it does, as Range"
          "DeleteRange does not check the length of `range_end`", "it does"
          "keys and values inside of transactions are not checked, empty keys included", "they are, `range_end` and compares too"
          "Compare knows VALUE only; any other compare holds if the key exists",
          "VERSION, CREATE and MOD are known; on a missing key they are 0, so that \"create if absent\" is a compare. Others are refused"
          "a table may have any name; one with `/` is stored, and never listed", "names follow a rule, which is checked"
          "`logSize`, `dbSize` and `info` of Status are never filled", "they are"
          "there is no grpc.health.v1", "there is, for the node and for each table by its name"
          "a revision of 0, or one that is never signalled, lets a call hang for ever", "every wait ends with the call's deadline"
          "the range operations of a transaction have a page each, so its reply may be too large to be received",
          "they share one page; `more` says which of them was cut" ]

    let private kept =
        [ "`deleted` is 0 unless `count` or `prev_kv` is asked for"
          "NOT_EQUAL on the value of a missing key is false"
          "a missing single key is an empty answer, not NOT_FOUND"
          "over-long keys and values are FAILED_PRECONDITION, not INVALID_ARGUMENT"
          "an unknown table is NOT_FOUND for KV calls and INVALID_ARGUMENT for Tables.Delete" ]

    /// The meaning of each status, and whether a write with it was applied.
    let private meanings =
        [ "INVALID_ARGUMENT, FAILED_PRECONDITION", "The request breaks a rule that the message names.", "no", "Correct the request."
          "NOT_FOUND, ALREADY_EXISTS", "The table does not exist, or does already.", "no", "Check the name."
          "OUT_OF_RANGE", "The revision is compacted or does not exist yet.", "no", "Read the table again."
          "UNAUTHENTICATED, PERMISSION_DENIED", "A token is missing or wrong.", "no", "Give the token of the node's options."
          "UNIMPLEMENTED", "This node does not have the call, or not in its role.", "no", "Ask a node of the leader site."
          "RESOURCE_EXHAUSTED",
          "A limit of the node is reached: size, memory, disk space, open calls. The message names it.",
          "no",
          "Send less, or try again later."
          "UNAVAILABLE", "This node cannot serve the call now.", "no, if the trailer says so", "Try another node."
          "UNKNOWN, DEADLINE_EXCEEDED", "The outcome did not arrive in time.", "perhaps", "Read before you repeat the write."
          "DATA_LOSS", "Files of the table are damaged.", "no, unless the trailer says so", "See the node's log." ]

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

    let private note =
        "<!-- Made by tests/Regatta.Node.Tests (REGATTA_WRITE_DOCS=1 dotnet run --project tests/Regatta.Node.Tests): do not edit. -->"

    let private section (lines: StringBuilder) (rows: Row list) (call: string) =
        lines.Append($"\n## {title call}\n\n| when | status | message |\n|---|---|---|\n") |> ignore

        for row in rows |> List.filter (fun row -> row.Call = call) do
            let message = if row.Message = "" then "" else $"`{cell row.Message}`"
            lines.Append($"| {cell row.When} | {constant row.Code} | {message} |\n") |> ignore

    let apiErrors () =
        let lines = StringBuilder()
        let add (text: string) = lines.Append(text).Append('\n') |> ignore
        add note
        add ""
        add "# Calls, status codes and limits"
        add ""

        add
            "Every row is a test (`tests/Regatta.Node.Tests/CallCatalogue.fs`). `...` in a message stands for a part that varies. Calls are checked in the order"

        add "of the rows: the first error is returned. A *group* is a table's Raft group ([glossary](glossary.md))."

        add ""
        add "| status | meaning | was a write applied? | what to do |"
        add "|---|---|---|---|"

        for codes, meaning, isApplied, advice in meanings do
            add $"| {codes} | {meaning} | {isApplied} | {advice} |"

        add ""

        add
            "Programs read the outcome of a failed write from the trailer `regatta-write-outcome`: `not-applied` (repeating it is safe) or `applied` (do not repeat"

        add
            "it). After UNAVAILABLE, UNKNOWN and DEADLINE_EXCEEDED without the trailer the outcome is unknown: a proxy may have sent the status."

        add ""

        add "Some calls have several steps, and an earlier one can remain after an error, also after `not-applied`:"
        add ""

        add
            "* A lock or campaign may keep its key in the queue, and get its turn. Repeat the call with the same lease, or revoke the lease."

        add "  After UNKNOWN or DEADLINE_EXCEEDED at an etcd port, revoke it: the failed call may still delete its key."
        add "* A put with `ttl_seconds` may leave a lease without keys, which expires."
        add "* A restore may keep the table's name reserved. Repeat it at the same node, or restart that node."
        add "* A promotion or an adoption may have begun. `regatta site status` shows it."
        add ""

        add
            "A write with an unknown outcome gets UNKNOWN and never UNAVAILABLE, because client libraries repeat calls after UNAVAILABLE. Calls without a deadline"

        add
            "get `api.default-deadline`. A node answers before the deadline, by a fifth of the remaining time and at most 500 ms, so that the client receives the"

        add "outcome. This works if the round-trip time is shorter."

        for call in CallCatalogue.rows |> List.map _.Call |> List.distinct do
            section lines CallCatalogue.rows call

        add ""
        add "## Limits"
        add ""
        add "| option | default | what |"
        add "|---|---|---|"

        for option in OptionCatalog.All do
            if option.Name.StartsWith "limits." || option.Name.StartsWith "api.max" || option.Name = "api.default-deadline" then
                let unit = if option.Unit = "" then "" else " " + option.Unit
                add $"| `{option.Name}` | {option.Default}{unit} | {cell option.Description} |"

        add "| (fixed) | 1 to 128 characters | The name of a table: A-Z, a-z, 0-9, `.`, `_`, `-`, the first one a letter or a digit. |"
        add ""
        add "## Differences from Go Regatta"
        add ""
        add "| there | here |"
        add "|---|---|"

        for there, here in quirks do
            add $"| {cell there} | {cell here} |"

        add ""
        add "Kept as they are, because clients see them: "
        add ""

        for habit in kept do
            add $"* {habit}"

        lines.ToString()

    let options () =
        let lines = StringBuilder()
        let add (text: string) = lines.Append(text).Append('\n') |> ignore
        add note
        add ""
        add "# Options of a node"
        add ""

        add
            "As a flag `--name value`, as a key in a configuration file, or in the environment under the name below (or the option's name in capitals, as"

        add "Go Regatta has it). Sizes may carry KiB, MiB, GiB; durations are written as `100ms`, `5s`, `1m30s`, `7d`."
        add ""
        add "| option | type | default | allowed | environment | what |"
        add "|---|---|---|---|---|---|"

        for option in OptionCatalog.All do
            let value = if option.Default = "" then "" else $"`{option.Default}`"
            let unit = if option.Unit = "" then "" else " " + option.Unit
            let secret = if option.IsSecret then " A secret: never shown." else ""

            let row =
                $"| `{option.Name}` | {option.Type} | {value} | {option.Range}{(if option.Range = String.Empty then String.Empty else unit)} | "

            add (row + $"`{option.EnvironmentNames[0]}` | {cell option.Description}{secret} |")

        lines.ToString()

    let documents = [ "api-errors.md", apiErrors; "options.md", options ]

    let directory = Path.GetFullPath(Path.Combine(__SOURCE_DIRECTORY__, "..", "..", "docs", "reference"))

    let path (name: string) = Path.Combine(directory, name)

    let isWriting = Environment.GetEnvironmentVariable "REGATTA_WRITE_DOCS" = "1"
