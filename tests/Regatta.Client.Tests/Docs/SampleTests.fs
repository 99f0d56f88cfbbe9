/// The applications in docs/examples.
module Regatta.Client.Tests.SampleTests

open System
open System.Collections.Concurrent
open System.Diagnostics
open System.IO
open System.Net
open System.Net.Http
open System.Text
open System.Threading.Tasks
open Expecto
open Microsoft.AspNetCore.Builder
open Microsoft.AspNetCore.Http
open Microsoft.Extensions.Logging
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private timeout = TimeSpan.FromMinutes 5.
let private sample name = Path.Combine(Build.repository, "docs/examples", name)

let private stock =
    taskCase "the sample stock.cs sells what there is, and no more" (fun () ->
        withFleet InProcess (fun fleet ->
            task {
                let! node = fleet.Leader()
                use client = new Client(node.Ports.Clients, Launch.table, timeout)

                let sell options =
                    let sold =
                        Machine.run
                            timeout
                            "dotnet"
                            ([ "run"; "-c"; "Release" ] @ options @ [ sample "stock.cs"; "--"; $"127.0.0.1:{node.Ports.Clients}"; "tea" ])

                    Expect.equal sold.ExitCode 0 (sold.Out + sold.Error)
                    sold.Out.Trim()

                Expect.equal (sell []) "sold, 9 left" "the first"
                let! _ = client.Put("stock/tea", "1")
                Expect.equal [ sell [ "--no-build" ]; sell [ "--no-build" ] ] [ "sold, 0 left"; "sold out" ] "the last"
            }))

/// What an application sends to a collector of OpenTelemetry: paths and bodies.
type private Collector(application: WebApplication, received: ConcurrentQueue<string * string>) =
    static member Start(url: string) =
        task {
            let builder = WebApplication.CreateSlimBuilder()
            builder.Logging.ClearProviders() |> ignore
            let application = builder.Build()
            application.Urls.Add url
            let received = ConcurrentQueue<string * string>()

            application.Run(fun context ->
                task {
                    use body = new MemoryStream()
                    do! context.Request.Body.CopyToAsync body
                    received.Enqueue(context.Request.Path.ToString(), Encoding.Latin1.GetString(body.ToArray()))
                }
                :> Task)

            do! application.StartAsync()
            return new Collector(application, received)
        }

    /// Waits for a message with these names.
    member _.WaitForMessage(path: string, names: string list) =
        task {
            let hasArrived () =
                received
                |> Seq.exists (fun (at, body) ->
                    at = path && List.forall (fun (name: string) -> body.Contains(name, StringComparison.Ordinal)) names)

            let stopwatch = Stopwatch.StartNew()

            while not (hasArrived ()) do
                if stopwatch.Elapsed > timeout then failtest $"no message at {path} has %A{names}"
                do! Task.Delay(TimeSpan.FromMilliseconds 50., TimeProvider.System)
        }

    interface IAsyncDisposable with
        member _.DisposeAsync() = application.DisposeAsync()

let private prices =
    taskCase "the sample shop.cs writes and reads, says that it is healthy, and sends traces and metrics" (fun () ->
        withFleet InProcess (fun fleet ->
            task {
                use others = Ports.Take()
                let! node = fleet.Leader()
                let url = $"http://127.0.0.1:{others.Base}"
                use! collector = Collector.Start $"http://127.0.0.1:{others.Rest}"

                let start =
                    ProcessStartInfo(
                        "dotnet",
                        [ "run"
                          "-c"
                          "Release"
                          sample "shop.cs"
                          "--"
                          "--ConnectionStrings:regatta"
                          $"127.0.0.1:{node.Ports.Clients}"
                          "--urls"
                          url ],
                        RedirectStandardOutput = true
                    )

                for name, value in [ "ENDPOINT", $"http://127.0.0.1:{others.Rest}"; "PROTOCOL", "http/protobuf" ] do
                    start.Environment[$"OTEL_EXPORTER_OTLP_{name}"] <- value

                start.Environment["OTEL_METRIC_EXPORT_INTERVAL"] <- "500"
                use application = nonNull (Process.Start start)
                let printed = application.StandardOutput.ReadToEndAsync()
                use http = new HttpClient()

                try
                    let stopwatch = Stopwatch.StartNew()
                    let mutable health = ""

                    while health <> "Healthy" do
                        if application.HasExited then
                            let! printed = printed
                            failtest $"the sample has ended: {printed}"

                        if stopwatch.Elapsed > timeout then failtest "the sample is not healthy"

                        try
                            let! answer = http.GetStringAsync $"{url}/health"
                            health <- answer
                        with :? HttpRequestException ->
                            do! Task.Delay(TimeSpan.FromMilliseconds 100., TimeProvider.System)

                    let! put = http.PutAsync($"{url}/tea/3", null)
                    Expect.equal put.StatusCode HttpStatusCode.NoContent "written"
                    let! price = http.GetStringAsync $"{url}/tea"
                    Expect.equal price "3" "its price"
                    let! unknown = http.GetAsync $"{url}/coffee"
                    Expect.equal unknown.StatusCode HttpStatusCode.NotFound "no price"
                    do! collector.WaitForMessage("/v1/traces", [ "Regatta.Client"; "KV.Put default"; "server.address" ])
                    do! collector.WaitForMessage("/v1/metrics", [ "Regatta.Client"; "db.client.operation.duration"; "KV.Range" ])
                finally
                    application.Kill(entireProcessTree = true)
            }))

let tests = testList "samples" [ stock; prices ]
