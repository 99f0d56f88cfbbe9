/// Tests of writes that are larger than a frame between nodes.
module Regatta.Tables.Tests.LargeWriteTests

open System
open System.Threading
open Expecto
open Regatta.RaftLog.Engines
open Regatta.Raft.DotNext
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.HostedSite

let private group = 7L

let private replicated engine =
    taskCase $"a value of 20 MiB gets to all nodes, and so do later writes ({engine})"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use site = new HostedSite(directory.Path, 3L, engine)
            do! site.Start group
            let large = String('x', 20 <<< 20)
            let! _ = put (site.Group(1L, group)) "large" large
            let! revision = put (site.Group(2L, group)) "small" "1"

            for id in site.Ids do
                let table = site.Group(id, group)
                do! await (table.WaitForRevisionAsync(revision, CancellationToken.None).AsTask())
                Expect.equal (get table "large" |> Option.map (fun (value, _) -> value.Length)) (Some large.Length) $"node {id}"
        }

let tests =
    testList "Large writes" [ Tier.medium (replicated ConsensusEngine.Raft); Tier.long (replicated DotNextEngine.Instance) ]
