/// The C# that README.md and docs/how-to/dotnet.md show.
module Regatta.Client.Tests.PageTests

open System
open System.Diagnostics
open System.IO
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Regatta.Client
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private timeout = TimeSpan.FromMinutes 10.
let private pathOf (file: string) = Path.Combine(Build.repository, file)
let private sample = pathOf "docs/examples/cache.cs"

let private codeOf (page: string) =
    let options = RegexOptions.Multiline ||| RegexOptions.Singleline
    [ for block in Regex.Matches(File.ReadAllText(pathOf page), "^```csharp\n(.*?)^```$", options) -> block.Groups[1].Value ]

let private dotnet (arguments: string list) =
    let result = Machine.run timeout "dotnet" arguments
    Expect.equal result.ExitCode 0 (result.Out + result.Error)
    result.Out

/// Runs the README's program, and changes its key: first with a typo.
let private runCache (fleet: Fleet) (program: string) =
    task {
        let! node = fleet.Leader()
        use client = new RegattaClient(LongTimeouts.options node.Endpoint)
        let put (value: string) = client.Table("default").PutAsync("shop/sale.json", value) :> Task
        do! put """{"discount": 10}"""
        use application = nonNull (Process.Start(ProcessStartInfo(program, [ node.Endpoint ], RedirectStandardOutput = true)))

        let expectLine (expected: string) =
            task {
                let! line = application.StandardOutput.ReadLineAsync().WaitAsync timeout
                Expect.equal line expected "the next line"
            }

        try
            do! expectLine "10"
            do! expectLine "[shop/sale.json, Sale { Discount = 10 }]"
            do! put """{"discuont": 20}"""
            do! put """{"discount": 30}"""
            do! expectLine "[shop/sale.json, Sale { Discount = 30 }]"
        finally
            application.Kill()
    }

let private readme =
    onRealNodes "the README's cache has at most ten lines, and prints each valid revision" (fun fleet ->
        task {
            let code = List.exactlyOne (codeOf "README.md")
            Expect.isLessThanOrEqual (code.TrimEnd().Split('\n').Length) 10 "lines"
            Expect.stringEnds (File.ReadAllText sample) $"using Regatta.Client.Caching;\n\n{code}" "the sample is the README's code"
            dotnet [ "build"; sample; "-c"; "Release"; "-o"; fleet.Path "built" ] |> ignore
            do! runCache fleet (fleet.Path "built/cache")
        })

/// Warnings are errors in this repository, so that includes any about trimming.
let private native =
    onRealNodes "the README's cache runs as a native program" (fun fleet ->
        task {
            dotnet [ "publish"; sample; "-o"; fleet.Path "native"; "-p:TrimmerSingleWarn=false" ] |> ignore
            Expect.isFalse (File.Exists(fleet.Path "native/cache.dll")) "the program is native"
            do! runCache fleet (fleet.Path "native/cache")
        })

/// Joins the blocks of the sections from "Describe your values" to "Write and read keys". Each loop ends after its first pass.
let private guideProgram (types: string) (registration: string) (statements: string list) =
    let withWrites (block: string) =
        if block.Contains "await foreach" then
            let write = """Task write = Task.Run(async () => { while (true) await table.PutAsync("price/milk", "{\"cents\": 1}"); });"""
            let once = Regex.Replace(block, @"\n    (Console.*;)\n", "\n{ $1 break; }\n")
            $"{{\n{write}\n{once}}}"
        else
            $"{{\n{block}}}"

    $$"""
#:sdk Microsoft.NET.Sdk.Web
#:project {{pathOf "src/Regatta.Client.Hosting"}}
using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Client;
using Regatta.Client.Caching;
using Regatta.Client.Hosting;

WebApplicationBuilder builder = WebApplication.CreateBuilder(args);
{{registration}}
await using WebApplication application = builder.Build();
await application.StartAsync();
var table = application.Services.GetRequiredService<IKeyValueTable>();
var cache = application.Services.GetRequiredService<TableCache<Price>>();
CancellationToken stopping = default;
{{String.concat "\n" (List.map withWrites statements)}}
{{types}}"""

let private guide =
    onRealNodes "the code of docs/how-to/dotnet.md for caches, writes and watches runs" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let price (item: string) = $"kv put -t prices price/{item} {{\"cents\":100}}"
            do! runAll node.Run [ "table create prices"; price "tea"; price "milk" ]

            let blocks =
                codeOf "docs/how-to/dotnet.md"
                |> List.skipWhile (fun block -> not (block.StartsWith "record"))
                |> List.takeWhile (fun block -> not (block.Contains "AddRegattaSettings"))

            let registration = blocks[1].Replace("prices.snapshot", fleet.Path "prices.snapshot")
            File.WriteAllText(fleet.Path "guide.cs", guideProgram blocks[0] registration (List.skip 2 blocks))
            let options = [ $"--Regatta:Endpoints={node.Endpoint}"; "--Regatta:Timeout=1m"; "--urls=http://127.0.0.1:0" ]
            let printed = dotnet ([ "run"; "-c"; "Release"; fleet.Path "guide.cs"; "--" ] @ options)

            for expected in [ "changed 2 keys"; "renamed at revision"; "changed price/milk" ] do
                Expect.stringContains printed expected "the output"
        })

let tests = testList "pages" [ readme; guide; Tier.long native ]
