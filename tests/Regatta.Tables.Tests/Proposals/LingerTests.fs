/// Tests of lingering: an entry waits for callers that will probably write again soon.
module Regatta.Tables.Tests.LingerTests

open System
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.RaftLog
open Regatta.Tables
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.ProposalLog

let private ms (number: float) = TimeSpan.FromMilliseconds number

/// An entry with the first caller's command is committed after so long, while a second caller waits.
let private round (log: FakeLog) (time: FakeTimeProvider) (took: TimeSpan) number =
    let _ = log.Propose(put number 1)
    let entry = log.Next()
    let second = log.Propose(put (number + 1) 1)
    time.Advance took
    entry.Waiters.OnCommitted()
    let waits = log.Batcher.IsLingering
    apply entry 1
    waits, second

let tests =
    testList
        "linger"
        [ taskCase "the next entry waits for the callers of the last one, and is proposed when they have arrived"
          <| fun () ->
              task {
                  let time = FakeTimeProvider()
                  let log = FakeLog(options, time)
                  let waits, _ = round log time (ms 5.) 1
                  Expect.isTrue waits "the first caller may be about to come back"
                  let _ = log.Propose(put 3 1)
                  Expect.equal (numbers (log.Next())) [ 2; 3 ] "both, without any time having passed"
              }

          taskCase "the next entry does not wait longer than the limit for missing callers"
          <| fun () ->
              task {
                  let time = FakeTimeProvider()
                  let log = FakeLog(options, time)
                  let _ = round log time (ms 5.) 1
                  time.Advance(ms 19.)
                  Expect.isTrue log.Batcher.IsLingering "it waits"
                  time.Advance(ms 1.)
                  Expect.equal (numbers (log.Next())) [ 2 ] "who was there"
              }

          taskCase "entries do not wait if commits are fast, callers are many, or there is only one caller"
          <| fun () ->
              task {
                  let time = FakeTimeProvider()
                  let log = FakeLog(options, time)
                  let _ = round log time (ms 1.) 1
                  let second = log.Next()
                  Expect.equal (numbers second) [ 2 ] "a short round"
                  let _ = [ for number in 3..10 -> log.Propose(put number 1) ]
                  time.Advance(ms 5.)
                  second.Waiters.OnCommitted()
                  let many = log.Next()
                  Expect.equal (numbers many) [ 3..10 ] "many callers"
                  time.Advance(ms 5.)
                  let singleCaller = FakeLog(options, time)
                  let _ = singleCaller.Propose(put 1 1)
                  let entry = singleCaller.Next()
                  time.Advance(ms 5.)
                  entry.Waiters.OnCommitted()
                  apply entry 1
                  let _ = singleCaller.Propose(put 2 1)
                  Expect.equal (numbers (singleCaller.Next())) [ 2 ] "one caller"
              }

          taskCase "is not tried again for a while after it was in vain"
          <| fun () ->
              task {
                  let time = FakeTimeProvider()
                  let log = FakeLog(options, time)

                  /// Whether the entry with the second caller's command had to wait.
                  let waits number =
                      let waited, _ = round log time (ms 5.) number
                      time.Advance(ms 20.)
                      apply (log.Next()) 1
                      waited

                  Expect.equal [ for number in 0..9 -> waits (2 * number) ] ([ true; true; true ] @ List.replicate 7 false) "three times"

                  let later = [ for number in 10..99 -> waits (2 * number) ]
                  Expect.equal (List.findIndex id later + 10) 67 "tried again after 64 entries"
              }

          taskCase "a pause in between loses no caller"
          <| fun () ->
              task {
                  let time = FakeTimeProvider()
                  let log = FakeLog(options, time)
                  let _ = round log time (ms 5.) 1
                  log.Batcher.Pause()
                  let _ = log.Propose(put 3 1)
                  time.Advance(ms 20.)
                  Expect.isFalse log.Batcher.IsLingering "the time is up"
                  Expect.equal log.Count 0 "held"
                  log.Batcher.Resume()
                  Expect.equal (numbers (log.Next())) [ 2; 3 ] "after the hold"
              }

          taskCase "waiting callers are refused when the batcher is closed"
          <| fun () ->
              task {
                  let time = FakeTimeProvider()
                  let log = FakeLog(options, time)
                  let _, second = round log time (ms 5.) 1
                  log.Batcher.Close(GroupFailure.Stopped, "closed")
                  let! result = outcome second
                  Expect.equal result.Failure GroupFailure.Stopped "the second caller"
                  time.Advance(ms 20.)
                  Expect.equal log.Count 0 "no entry any more"
              } ]
