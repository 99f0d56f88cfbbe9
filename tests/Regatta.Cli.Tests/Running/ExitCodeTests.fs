/// Tests of the exit codes and messages of failed commands.
module ExitCodeTests

open System
open System.Diagnostics
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Cli.Running
open Regatta.Protocol.Channels
open FakeSite
open CommandOutput

let private errors =
    testList
        "A failure"
        [ taskCase "has an exit code of its own, a message, and says what to do" (fun () ->
              task {
                  use! site = withKeys ()
                  use refusingEndpoint = new RefusingEndpoint()
                  let! unreachable = Run.regatta [ "kv"; "get"; "a"; "--endpoints"; refusingEndpoint.Endpoint ]
                  Expect.equal unreachable.Code ExitCode.Unreachable "unreachable"

                  Expect.equal
                      unreachable.Errors
                      $"regatta: no node answers at {refusingEndpoint.Endpoint} (connection refused)\n  start a node with `regatta dev`, or use --endpoints with the address of a running one\n"
                      "unreachable"

                  let! table = Run.at site [ "kv"; "get"; "a"; "-t"; "nope" ]
                  Expect.equal table.Code ExitCode.Failed "no such table"

                  Expect.equal
                      table.Errors
                      "regatta: table not found\n  see `regatta table list`, or create a table with `regatta table create NAME`; commands on keys select it with -t\n"
                      "no such table"

                  site.State.Fault <- fun _ _ -> refuseWith StatusCode.FailedPrecondition "key length exceeded max allowed value"
                  let! refused = Run.at site [ "kv"; "put"; "a"; "b" ]

                  Expect.equal
                      (refused.Code, refused.Errors)
                      (ExitCode.Failed, "regatta: key length exceeded max allowed value\n")
                      "refused"

                  site.State.Fault <- fun _ _ -> refuseWith StatusCode.Unknown "lost"
                  let! unknown = Run.at site [ "kv"; "put"; "a"; "b" ]

                  Expect.equal
                      (unknown.Code, unknown.Errors)
                      (ExitCode.OutcomeUnknown, "regatta: lost\n  the write may have been applied: read before you repeat it\n")
                      "unknown"

                  site.State.Fault <- fun _ _ -> refuseWithOutcome WriteOutcome.Applied StatusCode.Unknown "not here yet"
                  let! applied = Run.at site [ "kv"; "put"; "a"; "b" ]

                  Expect.equal
                      (applied.Code, applied.Errors)
                      (ExitCode.Applied, "regatta: not here yet\n  do not repeat the write: it was applied\n")
                      "applied"
              })

          taskCase "by timeout is reported within the timeout" (fun () ->
              task {
                  use! site = withKeys ()
                  let neverCompleted = TaskCompletionSource()
                  site.State.Fault <- fun _ _ -> neverCompleted.Task
                  // Half of it is for the connection, also on a busy machine.
                  let reading = Run.at site [ "kv"; "get"; "a"; "--timeout"; "4s" ]
                  let! write = Run.at site [ "kv"; "put"; "a"; "b"; "--timeout"; "4s" ]
                  let! read = reading
                  neverCompleted.SetResult()
                  Expect.equal (read.Code, write.Code) (ExitCode.Unreachable, ExitCode.OutcomeUnknown) "exit codes"
                  Expect.stringContains read.Errors "--timeout" "what to do"
              })

          taskCase "by Ctrl-C says that a write may have been applied, and nothing for a read" (fun () ->
              task {
                  use! site = withKeys ()

                  for arguments, errors in
                      [ [ "kv"; "get"; "a" ], "regatta: interrupted\n"
                        [ "kv"; "put"; "a"; "b" ], "regatta: interrupted\n  the write may have been applied: read before you repeat it\n" ] do
                      use interrupt = new CancellationTokenSource()
                      let neverCompleted = TaskCompletionSource()

                      site.State.Fault <-
                          fun _ _ ->
                              interrupt.Cancel()
                              neverCompleted.Task

                      let setup =
                          { Run.defaultSetup with
                              Environment = [ "REGATTA_ENDPOINTS", site.Endpoint ]
                              Interrupted = interrupt.Token }

                      let! result = Run.withSetup setup arguments
                      neverCompleted.SetResult()
                      Expect.equal (result.Code, result.Errors) (ExitCode.Interrupted, errors) $"%A{arguments}"
              }) ]

/// Runs the program as a separate process, because closed pipes can only be tested from outside.
let private closedPipe =
    taskCase "When its output is closed, the program ends without a message and with the exit code of a closed pipe" (fun () ->
        task {
            use! site = start ()

            for i in 1..5000 do
                site.State.Put(ByteString.CopyFromUtf8 $"k%05d{i}", ByteString.CopyFromUtf8(String('v', 200))) |> ignore

            let start = ProcessStartInfo("dotnet", RedirectStandardOutput = true, RedirectStandardError = true)

            for argument in [ Path.Combine(AppContext.BaseDirectory, "regatta.dll"); "kv"; "get"; "--all"; "--endpoints"; site.Endpoint ] do
                start.ArgumentList.Add argument

            use child = nonNull (Process.Start start)
            let! first = child.StandardOutput.ReadLineAsync()
            child.StandardOutput.Close()
            let! errors = child.StandardError.ReadToEndAsync()
            do! child.WaitForExitAsync()
            Expect.equal first $"k00001\t{String('v', 200)}" "the first line"
            Expect.equal (child.ExitCode, errors) (ExitCode.ClosedPipe, "") "quiet"
            Expect.isLessThan (site.State.Calls.Count) 2500 "it stopped fetching"
        })

let all = testList "commands" [ errors; closedPipe ]
