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

[<CLIMutable>]
type Price = { Name: string; Cents: int }

let private withServices (body: ServiceProvider -> NodeProcess -> Task<unit>) =
    withFleet OwnProcesses (fun fleet ->
        task {
            let! node = fleet.Leader()
            let services = ServiceCollection()
            services.AddLogging() |> ignore
            services.AddRegatta(LongTimeouts.options $"127.0.0.1:{node.Ports.Clients}") |> ignore
            services.AddHealthChecks().AddRegatta() |> ignore
            use provider = services.BuildServiceProvider()
            do! body provider node.Process
        })

let private tables =
    testCaseTask "an application reads, writes and watches text and JSON" (fun () ->
        withServices (fun provider _ ->
            task {
                let table = provider.GetRequiredService<IKeyValueTable>()
                Expect.equal (provider.GetRequiredKeyedService<IKeyValueTable> "default").Name table.Name "by its name, too"
                let! first = table.PutAsync("price/tea", "3")
                let! tea = table.GetAsync "price/tea"
                let tea = nonNull tea
                Expect.equal (tea.Key, tea.Text, tea.Revision) ("price/tea", "3", first) "what was written"
                let! none = table.GetAsync "price/coffee"
                Expect.isNull none "no such key"

                let! isFirst = table.TryPutAsync("price/tea", "4", tea)
                let! isSecond = table.TryPutAsync("price/tea", "5", tea)
                let! isNew = table.TryPutAsync("price/coffee", "6", null)
                Expect.equal [ isFirst; isSecond; isNew ] [ true; false; true ] "only if nobody has changed it"

                let! revision = table.PutJsonAsync("price/juice", { Name = "juice"; Cents = 250 })
                let! juice = table.GetAsync "price/juice"
                Expect.equal ((nonNull juice).Json<Price>()) { Name = "juice"; Cents = 250 } "an object"
                let all = Collections.Generic.List<string>()
                let listing = table.ListAsync("price/").GetAsyncEnumerator()

                while! listing.MoveNextAsync() do
                    all.Add listing.Current.Key

                Expect.equal (List.ofSeq all) [ "price/coffee"; "price/juice"; "price/tea" ] "in their order"
                let! isDeleted = table.DeleteAsync "price/juice"
                let! isAgain = table.DeleteAsync "price/juice"
                Expect.equal (isDeleted, isAgain) (true, false) "once"

                let changes = table.WatchAsync("price/", revision).GetAsyncEnumerator()
                let! _ = changes.MoveNextAsync()
                Expect.equal (changes.Current.Key, isNull changes.Current.Entry) ("price/juice", false) "written"
                let! _ = changes.MoveNextAsync()
                Expect.equal (changes.Current.Key, isNull changes.Current.Entry) ("price/juice", true) "deleted"
                do! changes.DisposeAsync()
            }))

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
                let! unhealthy = health.CheckHealthAsync()
                Expect.equal unhealthy.Status HealthStatus.Unhealthy "none does"
            }))

let tests = testList "services" [ tables; locks ]
