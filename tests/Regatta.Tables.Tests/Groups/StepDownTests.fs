/// Tests of proposals while a leader steps down.
module Regatta.Tables.Tests.StepDownTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging
open Regatta.Core
open Regatta.Tables
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.FakePeers

/// DotNext says this when the new term is in the log already, and the node is the old one's leader still.
let private onStepDown (act: unit -> unit) =
    { new ILoggerFactory with
        member _.AddProvider _ = ()
        member _.Dispose() = ()

        member _.CreateLogger _ =
            { new ILogger with
                member _.BeginScope _ = null
                member _.IsEnabled _ = true

                member _.Log(_, event, state, cause, format) =
                    if format.Invoke(state, cause).Contains("Member is downgrading to follower", StringComparison.Ordinal) then act () } }

let tests =
    testList
        "Stepping down"
        [ taskCase "a write that arrives during a step-down is not appended with the new leader's term"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let mutable fake: GroupWithFakePeers option = None
                  let mutable write: Task<ProposalOutcome> option = None

                  let proposes () =
                      match fake, write with
                      | Some fake, None ->
                          write <-
                              Some(fake.Group.ProposeAsync(PutCommand(bytes "late", bytes "1", false), CancellationToken.None).AsTask())
                          // Before the node is a follower: this is one of DotNext's threads, which it holds up.
                          write.Value.Wait(TimeSpan.FromSeconds 1.) |> ignore
                      | _ -> ()

                  use running = new GroupWithFakePeers(directory.Path, 3, noTimerOptions, onStepDown proposes)
                  do! running.Start()
                  do! running.BecomeLeader()
                  let! _ = put running.Group "before" "1"
                  let last, term = running.Group.Log.LastIndex, running.Group.Term
                  fake <- Some running
                  // The new leader has an entry of its own there. That is its term's only one at that index, or Raft promises nothing.
                  let! heartbeat = running.Append(2L, term + 1L, (last + 1L, term + 1L), last + 1L, [])
                  Expect.isSome write "it came in the middle"
                  Expect.equal running.Group.Log.LastIndex last "it is not in the log"

                  Expect.equal
                      heartbeat.Result
                      DotNext.Net.Cluster.Consensus.Raft.HeartbeatResult.Rejected
                      "and is not taken for the new leader's entry"
              } ]
