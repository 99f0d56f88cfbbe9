/// What scripts and configuration files rely on. See docs/reference/compatibility.md.
module BaselineTests

open System
open System.CommandLine
open System.IO
open System.Text.Json
open System.Text.RegularExpressions
open Expecto
open Regatta.Node.Options
open Regatta.Testing

/// One line for each thing that a command accepts, so that accepting less removes a line.
let rec private acceptedSyntax (path: string) (inherited: Option list) (command: Command) =
    let options = inherited @ List.ofSeq command.Options

    [ for alias in command.Aliases do
          $"{path}: alias {alias}"

      if command :? RootCommand || not (isNull command.Action) then
          let required = options |> List.filter _.Required |> List.map _.Name |> List.sort
          let minArguments = command.Arguments |> Seq.sumBy _.Arity.MinimumNumberOfValues
          String.concat " " ($"{path}: requires {minArguments} arguments" :: required)

          for index, argument in Seq.indexed command.Arguments do
              $"{path}: argument {index + 1} is {argument.Name}"
              if argument.Arity.MaximumNumberOfValues > 1 then $"{path}: argument {index + 1} repeats"

          for option in options |> List.filter (fun option -> option.Name <> "--help" && not option.Hidden) do
              for name in option.Name :: List.ofSeq option.Aliases do
                  if option.Arity.MinimumNumberOfValues = 0 then $"{path}: {name}" else $"{path}: {name} VALUE"

      for below in command.Subcommands do
          yield! acceptedSyntax $"{path} {below.Name}" (options |> List.filter _.Recursive) below ]

let private commands =
    testCase "commands, their arguments and options, and exit codes" (fun () ->
        let tree = Regatta.Cli.CommandLine.CreateRootCommand(Run.context Run.defaultSetup Stream.Null TextWriter.Null, true)

        let codes =
            [ for code in typeof<Regatta.Cli.Running.ExitCode>.GetFields() do
                  if code.IsLiteral then $"exit code {code.GetValue null}: {code.Name}" ]

        Baseline.check "commands" (codes @ acceptedSyntax "regatta" [] tree))

let private nodeOptions =
    testCase "node options, their types, ranges, defaults and environment variables" (fun () ->
        Baseline.check
            "node-options"
            [ for option in OptionCatalog.All do
                  $"{option.Name}: {option.Type}, default '{option.Default}'"
                  if option.Range <> "" then $"{option.Name}: range {option.Range}"

                  for variable in option.EnvironmentNames do
                      $"{option.Name}: variable {variable}" ])

/// A field that is null has a path but no type.
let private describe (path: string, value: JsonElement) =
    match value.ValueKind with
    | JsonValueKind.Null -> path
    | JsonValueKind.True
    | JsonValueKind.False -> $"{path} boolean"
    | kind -> $"{path} {(string kind).ToLowerInvariant()}"

/// Checks the fields of outputs in JSON, each with its command and format.
let checkJson (outputs: (string * string) seq) =
    let values =
        [ for command, output in outputs do
              for document in output.Split('\n', StringSplitOptions.RemoveEmptyEntries) do
                  for path, value in Baseline.jsonValues document -> $"{command}: " + Regex.Replace(path, @"\[\d+\]", "[]"), value ]

    // How the lines begin that this run cannot check, because it saw only null, [] or no output there. That can depend on timing.
    let unseen =
        [ for command, runs in Seq.groupBy fst outputs do
              if runs |> Seq.forall (fun (_, output) -> output = "") then command + ":"

          for path, fields in List.groupBy fst values do
              let texts = set [ for _, value in fields -> value.GetRawText() ]
              if texts.IsSubsetOf(set [ "null"; "[]" ]) then path + "["
              if texts = set [ "null" ] then yield! [ path + " "; path + "." ] ]

    let paths = set (List.map fst values)

    let isCovered (line: string) =
        paths.Contains line || unseen |> List.exists (fun start -> line.StartsWith(start, StringComparison.Ordinal))

    Baseline.checkNoneRemoved "json-output" (set (List.map describe values) + Set.filter isCovered (Baseline.read "json-output"))

let all = testList "baseline" [ commands; nodeOptions ]
