/// The services of .NET applications.
module Regatta.Client.Tests.ServiceTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Medallion.Threading
open Microsoft.Extensions.DependencyInjection
open Microsoft.Extensions.Diagnostics.HealthChecks
open Regatta.Client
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
    testCaseTask "locks of DistributedLock exclude each other, and health checks notice that no node answers" (fun () ->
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

let tests = testList "services" [ locks ]
