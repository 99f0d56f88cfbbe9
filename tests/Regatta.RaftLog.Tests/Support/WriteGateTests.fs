module Regatta.RaftLog.Tests.WriteGateTests

open System.Threading
open Expecto
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures

let tests =
    testList
        "The write gate of the log"
        [ taskCase "blocks one group commit while it is closed, and reports it"
          <| fun () ->
              task {
                  let gate = WriteGate()
                  use last = new CancellationTokenSource()

                  let rounds =
                      Thread(fun () ->
                          while not last.IsCancellationRequested do
                              gate.Pass())

                  rounds.Start()

                  try
                      for closing in 1 .. Scale.pick 2_000 100_000 do
                          gate.Close()
                          do! await gate.Reached
                          let before = gate.GroupCommits
                          Thread.SpinWait 20
                          Expect.equal gate.GroupCommits before $"none goes on through closing {closing}"
                          gate.Open()
                  finally
                      last.Cancel()
                      gate.Open()
                      rounds.Join()
              } ]
