/// Programs in other languages that use the HTTP API: counter.py, and a generated client.
module Regatta.EndToEnd.Tests.HttpClientTests

open System
open System.Diagnostics
open System.IO
open Expecto
open Regatta.EndToEnd.Tests.Http
open Regatta.Testing.Nodes

let private example name = Path.Combine(Build.repository, "docs/examples/http", name)

/// A program that runs until it is disposed.
type private RunningProgram(command: string, arguments: string list) =
    do Machine.needsCommand "an example" command

    let running =
        nonNull (Process.Start(ProcessStartInfo("env", "no_proxy=*" :: command :: arguments, RedirectStandardOutput = true)))

    member _.ReadLine() = string (await (running.StandardOutput.ReadLineAsync()))

    interface IDisposable with
        member _.Dispose() =
            running.Kill(entireProcessTree = true)
            running.Dispose()

let private python =
    Shared.case "concurrent runs of counter.py lose no update" (fun table ->
        let start () = new RunningProgram("python3", [ example "counter.py"; $"{table.Host}/v1/kv/{table.Name}/visits" ])
        use firstClient = start ()
        use other = start ()
        Expect.equal (set [ firstClient.ReadLine(); other.ReadLine() ], table.Get("visits").Text) (set [ "1"; "2" ], "2") "the counts")

let private generated =
    Shared.case "a TypeScript client that openapi-ts generates from /openapi.json compiles and works" (fun table ->
        Machine.needsCommand "a generated client" "npm"
        use scratch = new TempDirectory()

        for file in DirectoryInfo(Path.Combine(Build.repository, "tests/Regatta.EndToEnd.Tests/Api/Http/openapi-client")).GetFiles() do
            file.CopyTo(scratch.PathOf file.Name) |> ignore

        File.WriteAllText(scratch.PathOf "openapi.json", table.Send("GET", "/openapi.json").Text)
        let npm arguments = Machine.runOrFail "npm" ("--prefix" :: scratch.Path :: arguments) |> ignore
        npm [ "ci"; "--ignore-scripts"; "--no-audit"; "--no-fund"; "--prefer-offline" ]
        npm [ "test"; "--"; table.Host; table.Name ]
        Expect.equal [ for item in table.List("").Items -> string item?key ] [ "done" ] "the keys that the client has left")

let tests = testList "clients" [ python; generated ]
