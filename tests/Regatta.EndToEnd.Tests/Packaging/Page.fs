/// Runs the shell commands of pages in docs/, as their readers do.
module Regatta.EndToEnd.Tests.Packaging.Page

open System
open System.IO
open System.Text.RegularExpressions
open Expecto
open Regatta.Testing.Nodes

/// `command   # output` compares what the command prints.
let private toScript (line: string) =
    let regexMatch = Regex.Match(line, @"^(.*\S) {2,}# (.+)$")
    if regexMatch.Success then $"shows '{regexMatch.Groups[2].Value}' {regexMatch.Groups[1].Value}" else line

/// The code blocks of a language below a heading, those of its subheadings included.
let blocks (language: string) (file: string) (heading: string) =
    let page = File.ReadAllText(Path.Combine(Build.repository, file))
    let section = page.Split "\n## " |> Array.find _.StartsWith(heading + "\n", StringComparison.Ordinal)
    [ for block in Regex.Matches(section, $"(?s)```{language}\n(.*?)```") -> block.Groups[1].Value ]

/// The configuration files below a heading.
let files = blocks "yaml"

/// The commands below a heading, line by line.
let commands file heading =
    [ for block in blocks "sh" file heading do
          yield! block.Split('\n', StringSplitOptions.RemoveEmptyEntries) |> Seq.map toScript ]

/// The first lines of a script that ends at the first command that fails, and says which.
let strictPreamble =
    [ "set -em"
      "trap 'echo \"failed: $BASH_COMMAND\" >&2' ERR"
      "shows() { local got; got=$(\"${@:2}\"); [ \"$got\" = \"$1\" ] || { echo \"${*:2} printed: $got\" >&2; exit 1; }; }" ]

/// Runs a script in the root directory of the repository. `prefix` is the command that starts its shell.
let run (scratch: TempDirectory) (prefix: string list) (lines: string list) =
    let file = scratch.PathOf "commands.sh"

    let preamble =
        [ $"cd '{Build.repository}'"
          "export no_proxy='*' DOTNET_NOLOGO=1 REGATTA_TIMEOUT=60s"
          "trap 'kill -KILL $(jobs -p) 2> /dev/null || true' EXIT" ]

    File.WriteAllLines(file, strictPreamble @ preamble @ lines)
    let command = prefix @ [ "bash"; file ]
    let result = Machine.run (TimeSpan.FromMinutes 30.) command.Head command.Tail

    if result.ExitCode <> 0 then
        // The cause is at the end, and a summary of failed tests has only their first lines.
        let last =
            result.Error.Split('\n', StringSplitOptions.RemoveEmptyEntries)
            |> Seq.rev
            |> Seq.truncate 8
            |> Seq.rev
            |> String.concat "\n"

        failtest $"{last}\n--- all errors:\n{result.Error}\n--- output:\n{result.Out}"
