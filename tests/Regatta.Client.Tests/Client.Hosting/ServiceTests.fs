/// The services of .NET applications.
module Regatta.Client.Tests.ServiceTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Medallion.Threading
open Microsoft.Extensions.DependencyInjection
open Microsoft.Extensions.Diagnostics.HealthChecks
open Microsoft.Extensions.Configuration
open Microsoft.Extensions.Hosting
open Microsoft.Extensions.Options
open Regatta.Client
open Regatta.Client.Caching
open Regatta.Client.Hosting
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private withServices (body: ServiceProvider -> NodeProcess -> Task<unit>) =
    withFleet OwnProcesses (fun fleet ->
        task {
            let! node = fleet.Leader()
            let services = ServiceCollection()
            services.AddLogging() |> ignore
            services.AddRegatta(LongTimeouts.options $"127.0.0.1:{node.Ports.Clients}").AddHealthCheck() |> ignore
            use provider = services.BuildServiceProvider()
            do! body provider node.Process
        })

let private locks =
    taskCase "locks of DistributedLock exclude each other, and health checks notice that no node answers" (fun () ->
        withServices (fun provider node ->
            task {
                let first = provider.GetRequiredService<IDistributedLockProvider>().CreateLock "stocktaking"
                let! heldLock = first.AcquireAsync()
                let! other = first.TryAcquireAsync()
                Expect.isNull other "it is held"
                Expect.isFalse heldLock.HandleLostToken.IsCancellationRequested "not lost"
                let waiting = first.AcquireAsync().AsTask()
                do! heldLock.DisposeAsync()
                let! next = waiting
                next.Dispose()
                use again = first.Acquire()
                Expect.isFalse again.HandleLostToken.IsCancellationRequested "the calls that block work, too"

                let health = provider.GetRequiredService<HealthCheckService>()
                let! healthy = health.CheckHealthAsync()
                Expect.equal healthy.Status HealthStatus.Healthy "a node answers"
                do! node.Kill()
                let! degraded = health.CheckHealthAsync()
                Expect.equal degraded.Status HealthStatus.Degraded "none does"
            }))

let private names =
    onRealNodes "named clients each reach their own deployment, and no service can be registered twice" (fun fleet ->
        task {
            let! first = fleet.Leader()
            let! second = fleet.Leader()
            let builder = Host.CreateEmptyApplicationBuilder null
            let services = builder.Services
            let patient = CacheOptions<string>(StartTimeout = testTimeout)
            let addCache (regatta: RegattaBuilder) = regatta.AddCache("", _.Text, patient) |> ignore
            let unnamed = services.AddRegatta(LongTimeouts.options first.Endpoint)
            addCache unnamed
            addCache (services.AddKeyedRegatta("second", LongTimeouts.options second.Endpoint))

            let other = ClientOptions.Of "127.0.0.1:1"

            let expectRefused reason (register: unit -> RegattaBuilder) =
                Expect.throwsT<InvalidOperationException> (register >> ignore) reason

            expectRefused "a second client without a name" (fun () -> services.AddRegatta(other, "prices"))
            expectRefused "the same name" (fun () -> services.AddKeyedRegatta("second", other))
            expectRefused "a second cache of one type" (fun () -> unnamed.AddCache("p/", _.Text))

            expectRefused "the name of a table" (fun () ->
                let services = ServiceCollection()
                services.AddRegatta other |> ignore
                services.AddKeyedRegatta("default", other))

            use host = builder.Build()
            let! _ = host.Services.GetRequiredService<IKeyValueTable>().PutAsync("site", "first")
            let! _ = host.Services.GetRequiredKeyedService<IKeyValueTable>("second/default").PutAsync("site", "second")
            let cache = host.Services.GetRequiredService<TableCache<string>>()
            Expect.throwsT<InvalidOperationException> (fun () -> cache.Snapshot |> ignore) "a cache is not empty before its start"
            do! host.StartAsync()
            let named = host.Services.GetRequiredKeyedService<TableCache<string>> "second"
            Expect.equal (cache.Snapshot["site"], named.Snapshot["site"]) ("first", "second") "each deployment's key"
        })

let private validation =
    testCase "a host does not start with invalid client options" (fun () ->
        let builder = Host.CreateEmptyApplicationBuilder null
        builder.Services.AddRegatta(builder.Configuration.GetSection "Regatta") |> ignore
        use host = builder.Build()
        Expect.throwsT<OptionsValidationException> host.Start "no endpoints")

let private badStart =
    onRealNodes "settings are saved to their file only once the host has started" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let file = fleet.Path "snapshot"

            let build () =
                let builder = Host.CreateEmptyApplicationBuilder null

                builder.AddRegattaSettings(fun settings ->
                    settings.Client <- LongTimeouts.options node.Endpoint
                    settings.SnapshotFile <- file
                    settings.StartTimeout <- testTimeout)
                |> ignore

                builder.Build()

            let! _ = node.Put("Level", "Warnig")
            (build ()).Dispose()
            Expect.isFalse (IO.File.Exists file) "the file of a host that did not start"

            let! _ = node.Put("Level", "Warning")
            use host = build ()
            do! host.StartAsync()
            do! until "the file exists" (fun () -> Task.FromResult(IO.File.Exists file))
        })

let private health =
    onRealNodes "the health checks of a cache and of settings are Degraded while no node answers" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let builder = Host.CreateEmptyApplicationBuilder null
            let options = LongTimeouts.options node.Endpoint
            builder.Services.AddRegatta(options).AddCache("p/", _.Text, CacheOptions<string>(StartTimeout = testTimeout)) |> ignore

            builder.AddRegattaSettings(fun settings ->
                settings.Client <- options
                settings.StartTimeout <- testTimeout)
            |> ignore

            use host = builder.Build()
            do! host.StartAsync()

            let waitFor (expected: HealthStatus) =
                eventually $"both checks are {expected}" ((=) [ expected; expected ]) (fun () ->
                    task {
                        let! report = host.Services.GetRequiredService<HealthCheckService>().CheckHealthAsync()
                        return [ for name in [ "regatta-cache:default/p/"; "regatta-settings:default/" ] -> report.Entries[name].Status ]
                    })

            do! waitFor HealthStatus.Healthy
            do! node.Stop()
            do! waitFor HealthStatus.Degraded
        })

let tests = testList "services" [ locks; names; validation; badStart; Tier.medium health ]
