/// The scenarios show the protocol: commands, each followed by what happens. `REGATTA_WRITE_DOCS=1 dotnet run --project tests/Regatta.Raft.Tests` writes what happens.
module Regatta.Raft.Tests.ScenarioTests

open System
open System.IO
open Expecto
open Regatta.Testing

let private directory = Path.Combine(__SOURCE_DIRECTORY__, "scenarios")

/// Commands begin with `> `; other lines are output, comments and empty lines stay.
let private play (lines: string seq) =
    let cluster = Cluster()

    [ for line in lines do
          if line.StartsWith("> ", StringComparison.Ordinal) then
              line
              yield! cluster.Run(line.Substring 2)
          elif line = "" || line.StartsWith '#' then
              line ]

let private test (file: string) =
    testCase $"{Path.GetFileNameWithoutExtension file}" (fun () ->
        let written = File.ReadAllLines file |> List.ofArray
        let played = play written

        if Environment.GetEnvironmentVariable "REGATTA_WRITE_DOCS" = "1" then
            File.WriteAllLines(file, played)
        else
            Expect.equal (String.concat "\n" played) (String.concat "\n" written) $"what happens in {Path.GetFileName file}")

let tests = testList "scenarios" [ for file in Directory.GetFiles(directory, "*.txt") |> Array.sort -> test file ]
