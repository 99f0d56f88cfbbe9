namespace Regatta.Simulator.Caches

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Protocol
open Regatta.Simulator
open Regatta.Testing.Simulation

/// The applications that use the cache of the .NET client library. Create it before any node starts.
type CacheWorkload(fleet: Fleet, oracle: Oracle, ledger: Releases.Ledger option) =
    /// In seconds.
    static let convergenceTimeout, writePause = 60.0, 4.0

    let journal, states = fleet.Journal, TableStates(fleet, oracle)
    let random = Random fleet.Plan.Seed
    let running = List<Task>()
    let mutable applications: CacheApplication list = []

    /// Each table has a cache of one site, and one that can move between sites. One of them has only a prefix.
    let drawPlans (table: string) =
        let prefixes =
            List.randomShuffleWith random [ ""; (if table = Releases.Flags.table then Releases.Flags.pay else Layout.prefix) ]

        [ for prefix, siteCount in List.zip prefixes [ 1; random.Next(2, fleet.Sites.Length + 1) ] do
              let sites = List.randomSampleWith random siteCount fleet.Sites
              let name = $"""the cache of {table}/{prefix} at {sites |> List.map _.Name |> String.concat "+"}"""
              { Name = name; Table = table; Prefix = prefix; Sites = sites } ]

    let followAfter (seconds: float) (application: CacheApplication) : Task =
        task {
            do! fleet.Sleep seconds
            do! application.Follow()
        }

    let servedRevisions (plan: CachePlan) =
        let ask (site: Site) =
            Calls.tryCall (fun () -> V1Table(fleet.EndpointOf site.Nodes[0], plan.Table, fleet.Tokens.Admin).List V1.Consistency.Site)

        task {
            let! listings = Task.WhenAll(List.map ask plan.Sites)
            return listings |> Seq.choose id |> Seq.map _.Revision |> List.ofSeq
        }

    let expectConvergence (application: CacheApplication) : Task =
        let findProblem () =
            task {
                let! served = servedRevisions application.Plan
                return application.FindProblem served
            }

        task {
            let! problem = fleet.Await(convergenceTimeout, findProblem)

            problem
            |> Option.iter (fun text -> journal.Fail("cache convergence", $"{application.Plan.Name} has not converged: {text}"))
        }

    /// A quarter of the caches start while the steps run. The task ends when the writers have stopped.
    member _.Start(stop: CancellationToken) : Task =
        let length = float (List.sumBy snd fleet.Plan.Steps) / 1000.0
        let create plan = CacheApplication(fleet, CacheChecks(fleet, oracle, states, ledger, plan), plan, Random(random.Next()))
        applications <- fleet.Tables |> List.collect drawPlans |> List.map create
        oracle.Sampled.Add(fun () -> applications |> List.iter _.Sample())

        for application in applications do
            running.Add(followAfter (if random.Next 4 = 0 then length * random.NextDouble() else 0.0) application)

        Task.WhenAll
            [ for application in applications do
                  if application.Plan.Table <> Releases.Flags.table then application.Write(writePause, stop) ]

    /// Describes a cache that has seen a lost promotion. The sites refuse it until an operator promotes one of them.
    member _.FindStranded() =
        applications
        |> List.tryFind (fun application -> oracle.IsOutrankedByLoss && application.IsDisconnected)
        |> Option.map (fun application -> $"no node serves {application.Plan.Name}")

    /// Throws what any application has thrown.
    member _.Failures = Task.WhenAll(running.FindAll _.IsFaulted)

    /// The sites must agree, and nobody may write.
    member _.Conclude() : Task =
        // The operator may have given up a table.
        let hasTable (application: CacheApplication) = fleet.Table(oracle.Leader.Nodes[0], application.Plan.Table).IsSome
        applications |> List.iter _.Hurry()
        Task.WhenAll(applications |> List.filter hasTable |> List.map expectConvergence)
