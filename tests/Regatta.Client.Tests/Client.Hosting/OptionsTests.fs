/// A hosted application that binds JSON values to options.
module Regatta.Client.Tests.OptionsTests

open System
open System.Collections.Concurrent
open System.ComponentModel.DataAnnotations
open System.Threading.Channels
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Configuration
open Microsoft.Extensions.DependencyInjection
open Microsoft.Extensions.Diagnostics.HealthChecks
open Microsoft.Extensions.Hosting
open Microsoft.Extensions.Logging
open Microsoft.Extensions.Options
open Regatta.Client
open Regatta.Client.Hosting
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private timeout = TimeSpan.FromSeconds 60.

type Limits() =
    [<Range(1, 100)>]
    member val Items = 1 with get, set

    member val Regions = ResizeArray<string>() with get, set

type Checkout() =
    /// Comes from another source of the application.
    [<Required>]
    member val Currency = "" with get, set

    [<ValidateObjectMembers>]
    member val Limits = Limits() with get, set

/// Collects what is logged about settings.
type private Log() =
    let lines = Channel.CreateUnbounded<string>()
    member _.Next() = lines.Reader.ReadAsync().AsTask().WaitAsync timeout

    interface ILoggerProvider with
        member _.Dispose() = ()

        member _.CreateLogger category =
            { new ILogger with
                member _.BeginScope _ = null
                member _.IsEnabled _ = true

                member _.Log(_, _, state, error, format) =
                    if category.StartsWith("Regatta", StringComparison.Ordinal) then
                        lines.Writer.TryWrite(format.Invoke(state, error)) |> ignore }

let private refuseFourteen (settings: IConfiguration) : Task =
    task {
        do! Task.Yield()
        if settings["Checkout:Limits:Items"] = "14" then failwith "refused asynchronously"
    }

let private start (ports: Ports) (copy: string) (log: Log) =
    let builder = Host.CreateEmptyApplicationBuilder null
    builder.Configuration.AddCommandLine [| "--Checkout:Currency=EUR" |] |> ignore
    builder.Logging.AddProvider log |> ignore
    builder.Services.AddOptions<Checkout>().BindConfiguration "Checkout" |> ignore

    builder.AddRegattaSettings(fun options ->
        options.Client <- ClientOptions(Endpoints = [ Endpoint("127.0.0.1", ports.Clients) ], Timeout = timeout)
        options.Prefix <- "shop/"
        options.SnapshotFile <- copy
        options.StartTimeout <- timeout
        options.ValidateWith refuseFourteen
        options.Validate<Checkout>("Checkout", fun checkout -> if checkout.Limits.Items = 13 then "unlucky" else null))
    |> ignore

    let host = builder.Build()
    host.Start()
    host

let private options (host: IHost) = host.Services.GetRequiredService<IOptionsMonitor<Checkout>>()

let private expectState (host: IHost) (log: Log) (logged: string) health items =
    task {
        let! line = log.Next()
        Expect.stringContains line logged "the log"
        let! report = host.Services.GetRequiredService<HealthCheckService>().CheckHealthAsync()
        Expect.equal (report.Status, (options host).CurrentValue.Limits.Items) (health, items) logged
    }

let tests =
    taskCase "JSON values bind to nested options, and bad ones never reach the application or its copy" (fun () ->
        withFleet InProcess (fun fleet ->
            task {
                let! node = fleet.Leader()
                use client = new Client(node.Ports.Clients, Launch.table, timeout)
                let! _ = client.Put("shop/appsettings.json", """{"Greeting": "hi", "Checkout": {"Limits": {"Items": 2}},}""")
                let! _ = client.Put("shop/Checkout", """{"Limits": {"Items": 5, "Regions": ["eu", "us"]}}""")
                let! _ = client.Put("shop/Checkout/Limits/Regions/1", "asia")
                let! _ = client.Put("shop/Log.jsonc", """{"Level" /* one */ : "Debug"} // two""")
                let! _ = client.Put("shop/Template", "{Level} {Message}")
                use log = new Log()
                use host = start node.Ports (fleet.Path "copy") log
                let settings = host.Services.GetRequiredService<IConfiguration>()

                Expect.equal
                    [ settings["Greeting"]; settings["Log:Level"]; settings["Template"] ]
                    [ "hi"; "Debug"; "{Level} {Message}" ]
                    "names"

                Expect.sequenceEqual (options host).CurrentValue.Limits.Regions [ "eu"; "asia" ] "a key overrides a document"
                let seen = ConcurrentQueue()
                (options host).OnChange(fun (checkout: Checkout) -> seen.Enqueue checkout.Limits.Items) |> ignore

                for value, reason in
                    [ """{"Limits": """, "key shop/Checkout: the value is not valid JSON"
                      "", "Checkout is not valid JSON: expected an object"
                      """{"Limits": {"Items": "many"}}""", "Checkout:Limits:Items"
                      """{"Limits": {"Items": 0}}""", "between 1 and 100"
                      """{"Limits": {"Items": 14}}""", "refused asynchronously"
                      """{"Limits": {"Items": 13}}""", "unlucky" ] do
                    let! _ = client.Put("shop/Checkout", value)
                    do! expectState host log reason HealthStatus.Degraded 5

                // The file is written in the background.
                do! until "the file exists" (fun () -> Task.FromResult(IO.File.Exists(fleet.Path "copy")))
                use laterLog = new Log()
                let restarted = start node.Ports (fleet.Path "copy") laterLog
                do! expectState restarted laterLog "unlucky" HealthStatus.Degraded 5
                restarted.Dispose()

                let! _ = client.Put("shop/Checkout", """{"Limits": {"Items": 7}}""")
                do! expectState host log "Cache recovered" HealthStatus.Healthy 7
                Expect.sequenceEqual seen [ 7 ] "what the application saw"
            }))
