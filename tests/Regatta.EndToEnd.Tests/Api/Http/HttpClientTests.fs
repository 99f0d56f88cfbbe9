/// Programs in other languages that use the HTTP API: the examples, and a generated client.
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
    member this.ExpectLine(line: string) = Expect.equal (this.ReadLine()) line "the next line"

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

let private node =
    Shared.case "mirror.mjs shows whole revisions, and lists again after its table was recreated" (fun table ->
        table.Put("a", "1") |> expectStatus 200
        use mirror = new RunningProgram("node", [ example "mirror.mjs"; table.Host; table.Name; "" ])
        mirror.ExpectLine """{"a":"1"}"""
        use grpc = table.Grpc()
        await (grpc.PutAll [ "a", "2"; "b", "2" ]) |> ignore
        mirror.ExpectLine """{"a":"2","b":"2"}"""
        table.Delete "a" |> expectStatus 200
        mirror.ExpectLine """{"b":"2"}"""
        table.Recreate()
        mirror.ExpectLine "{}")

let private go =
    Shared.case "follow.go prints each new value of a key" (fun table ->
        Machine.needsCommand "an example" "go"
        use scratch = new TempDirectory()

        Machine.runOrFail "env" [ "GOCACHE=" + scratch.PathOf "cache"; "go"; "build"; "-o"; scratch.PathOf "follow"; example "follow.go" ]
        |> ignore

        use follow = new RunningProgram(scratch.PathOf "follow", [ $"{table.Host}/v1/kv/{table.Name}/color" ])

        for color in [ "blue"; "green" ] do
            table.Put("color", color) |> expectStatus 200
            follow.ExpectLine color

        table.Delete "color" |> expectStatus 200
        follow.ExpectLine "(not set)")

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

let tests = testList "clients" [ python; node; go; generated ]
