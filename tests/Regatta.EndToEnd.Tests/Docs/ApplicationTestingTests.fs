/// The examples of docs/how-to/testing.md.
module Regatta.EndToEnd.Tests.ApplicationTestingTests

open System
open System.IO
open System.Text.RegularExpressions
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let private page = "docs/how-to/testing.md"

let private expectExcerptsOf (file: string) (language: string) =
    let excerpts = Regex.Matches(DocumentTests.read page, $"(?ms)^```{language}\n(.*?)^```$")
    Expect.isNonEmpty excerpts $"the page's code in {language}"

    for excerpt in excerpts do
        Expect.stringContains (DocumentTests.read $"docs/examples/testing/{file}") excerpt.Groups[1].Value "the page shows the example"

/// Runs the page's command for a program. `summary` is the pattern of its report that both tests have passed.
let private example (program: string) (language: string) (file: string) (summary: string) =
    testCase $"the tests in {file} pass, ignore the user's contexts and leave no files" (fun () ->
        Machine.needsCommand page program
        expectExcerptsOf file language
        let command = DocumentTests.shellLines (DocumentTests.read page) |> List.find _.Contains($"{program} ")
        use temporary = new TempDirectory()
        use user = new TempDirectory()
        let userFiles = [ user.PathOf "regatta/contexts.json"; user.PathOf "regatta/dev/dev.json" ]
        Directory.CreateDirectory(user.PathOf "regatta/dev") |> ignore

        for path in userFiles do
            File.WriteAllText(path, "damaged")

        let environment =
            [ $"""PATH={Path.GetDirectoryName Build.regatta}:{Environment.GetEnvironmentVariable "PATH"}"""
              $"TMPDIR={temporary.Path}"
              $"XDG_CONFIG_HOME={user.Path}"
              $"XDG_STATE_HOME={user.Path}"
              "NO_COLOR=1" ]

        let result =
            Machine.run (TimeSpan.FromMinutes 10.) "env" ([ "-C"; Build.repository ] @ environment @ [ "sh"; "-c"; command ])

        let output = result.Out + result.Error
        Expect.equal result.ExitCode 0 output
        Expect.isMatch output summary "the summary"
        Expect.isEmpty (Directory.GetDirectories(temporary.Path, "regatta-*")) "data directories"
        Expect.equal (set (Directory.GetFiles(user.PathOf "regatta", "*", SearchOption.AllDirectories))) (set userFiles) "the user's files"
        Expect.allEqual (List.map File.ReadAllText userFiles) "damaged" "their content")

let tests =
    testList
        "testing an application"
        [ example "python3" "python" "test_settings.py" @"Ran 2 tests.*\s+OK"
          example "node" "js" "settings.test.mjs" @"\bpass 2\b"
          Builds.exclusive (example "dotnet" "csharp" "price-tests.cs" "Total: 2, Errors: 0, Failed: 0, Skipped: 0") ]
