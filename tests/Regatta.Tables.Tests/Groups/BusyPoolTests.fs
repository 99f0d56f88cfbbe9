/// Raft goes on while clients' work fills the thread pool (docs/design/limits.md#isolation-between-tables).
module Regatta.Tables.Tests.BusyPoolTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.Tables.Tests.HostedSite

let private waitUntil (what: string) (condition: unit -> bool) = Expect.isTrue (SpinWait.SpinUntil(condition, testTimeout)) what

let tests =
    taskCase "while the thread pool runs nothing, heartbeats are answered, a large entry commits, and a leader can be elected"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use site = new HostedSite(directory.Path)
            do! site.Start 2L
            let! leaderId = site.WaitForLeader(2L, site.Ids)
            let leader = site.Table(leaderId, 2L)
            let successor = site.Ids |> List.find ((<>) leaderId)
            let put = ProposalLog.put 1 3_000_000
            let outcome = ref (Task.FromResult Unchecked.defaultof<_>)

            for id in site.Ids do
                let! barrier = awaitResult (site.Group(id, 2L).ReadBarrierAsync(CancellationToken.None).AsTask())
                Expect.isTrue barrier.Succeeded "the node follows the leader"

            do!
                StoppedPool.run (fun () ->
                    let stoppedAt = TimeProvider.System.GetTimestamp()

                    waitUntil "a later heartbeat is answered" (fun () ->
                        leader.Consensus.GetLastQuorumContact().GetValueOrDefault() > stoppedAt)

                    let index = leader.Log.LastIndex + 1L
                    outcome.Value <- leader.ProposeAsync(put, CancellationToken.None).AsTask()

                    waitUntil "all nodes commit" (fun () ->
                        site.Ids |> List.forall (fun id -> site.Table(id, 2L).Log.CommitIndex >= index))

                    let peer = nonNull (site.Node(leaderId).Host.Context.Members.GetPeer successor)
                    leader.Consensus.TransferLeadershipAsync(peer, CancellationToken.None) |> ignore
                    waitUntil "the successor is elected" (site.Table(successor, 2L).IsLeader))

            let! applied = awaitResult outcome.Value
            Expect.isNotNull (box applied.Result) "the write is answered once the pool runs again"
        }
    |> testSequenced
