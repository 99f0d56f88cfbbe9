module SiteStatusTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Cli.Running
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open FakeSite
open CommandOutput

let private row name revision (following: Following) = FollowedTable(Name = name, Revision = revision, Following = following)

let private follows =
    row "a" 7UL (Following(State = Following.Types.State.Following, LeaderRevision = 7UL, StalenessMs = 84UL, NodeId = 2UL))

let private catchesUp =
    row
        "b"
        5UL
        (Following(
            State = Following.Types.State.CatchingUp,
            LeaderRevision = 12UL,
            BehindBytes = 900UL,
            StalenessMs = 30_217UL,
            NodeId = 1UL
        ))

let private fenced =
    row "c" 3UL (Following(State = Following.Types.State.Fenced, Reason = "fenced: another history", LeaderRevision = 9UL, NodeId = 3UL))

let private saying (tables: FollowedTable list) =
    task {
        let! site = start ()
        let following = FollowingResponse(IsFollower = true)
        following.Tables.AddRange tables
        site.State.Following <- following
        return site
    }

let all =
    testList
        "site status"
        [ testCaseTask "shows each table's replication status" (fun () ->
              task {
                  use! site = saying [ follows; catchesUp ]
                  let! shown = Run.at site [ "site"; "status" ]

                  expectOutput
                      (lines
                          [ "TABLE   STATE         STALENESS MS   REVISION   LEADER REVISION   BEHIND BYTES   NODE"
                            "a       following     84             7          7                 0              2"
                            "b       catching up   30217          5          12                900            1" ])
                      shown
              })

          testCaseTask "shows why a table is not replicated, with exit code 1" (fun () ->
              task {
                  use! site = saying [ follows; fenced ]
                  let! shown = Run.at site [ "site"; "status"; "-o"; "simple" ]
                  Expect.equal shown.Code ExitCode.Failed "exit code"
                  Expect.stringContains shown.Output "c\tfenced\t-\t3\t9\t0\t3" "its row, whose staleness is not known"
                  Expect.stringContains shown.Errors "c: fenced: another history" "why"
              })

          testCaseTask "with --watch repeats it every second until it is interrupted" (fun () ->
              task {
                  use! site = saying [ follows ]
                  // Deadlines go over the wire: it begins now.
                  let clock = FakeTimeProvider(DateTimeOffset.UtcNow)
                  use interrupt = new CancellationTokenSource()

                  site.State.Fault <-
                      fun _ _ ->
                          if site.State.Calls.Count = 3 then interrupt.Cancel() else clock.Advance(TimeSpan.FromSeconds 1.0)
                          Task.CompletedTask

                  let setup =
                      { Run.plain with
                          Environment = [ "REGATTA_ENDPOINTS", site.Endpoint ]
                          Clock = clock
                          Interrupted = interrupt.Token }

                  let! result = Run.withSetup setup [ "site"; "status"; "--watch" ]
                  Expect.equal (result.Code, result.Errors) (ExitCode.Ok, "") "that is how it ends"
                  let shown = result.Output.Split("TABLE").Length - 1
                  Expect.equal shown 2 "times"
              }) ]
