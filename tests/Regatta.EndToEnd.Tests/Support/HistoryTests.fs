module Regatta.EndToEnd.Tests.HistoryTests

open Expecto
open Regatta.Testing.Nodes

let private stored value created modified version = { Value = value; Created = created; Modified = modified; Version = version }
let private call change startedAt endedAt outcome = { Change = change; StartedAt = startedAt; EndedAt = endedAt; Outcome = outcome }
let private put key value startedAt endedAt outcome = call (Write [ key, value ]) startedAt endedAt outcome

let private before = { Revision = 4L; Keys = Map [ "a", stored "a0" 1L 3L 2L; "b", stored "b0" 4L 4L 1L ] }

/// Worker 0: a put, a transaction, a call without a reply. Worker 1: a delete, and a put that was refused.
let private calls outcome =
    [ [ put "a" "a1" 10L 20L (Acknowledged 5L)
        call (Write [ "a", "a2"; "c", "c2" ]) 30L 40L (Acknowledged 7L)
        call (Write [ "a", "a3"; "c", "c3" ]) 50L 60L outcome ]
      [ call (Remove "b") 10L 25L (Acknowledged 6L); put "b" "b1" 30L 35L (Refused "no room") ] ]

let private interruptedCalls = calls (Unknown "connection reset")
let private stateWithoutUnknown = { Revision = 7L; Keys = Map [ "a", stored "a2" 1L 7L 4L; "c", stored "c2" 7L 7L 1L ] }
let private stateWithUnknown = { Revision = 8L; Keys = Map [ "a", stored "a3" 1L 8L 5L; "c", stored "c3" 7L 8L 2L ] }

let private accepts name calls actual unknownApplied =
    testCase name (fun () ->
        match History.check before calls actual with
        | Ok round ->
            Expect.equal round.UnknownButApplied unknownApplied "unknown calls that happened"
            Expect.equal round.State actual "the state of the round"
        | Error violations -> failtest $"refused for %A{violations}")

let private rejects name calls actual isReason =
    testCase name (fun () ->
        match History.check before calls actual with
        | Ok round -> failtest $"accepted as %A{round}"
        | Error violations -> Expect.exists violations isReason $"among the reasons %A{violations}")

let private set key stored state = { state with Keys = Map.add key stored state.Keys }

let tests =
    testList
        "the check of a history"
        [ accepts "accepts a call without a reply that did not happen" interruptedCalls stateWithoutUnknown 0
          accepts "accepts a call without a reply that happened" interruptedCalls stateWithUnknown 1
          rejects
              "rejects a missing acknowledged put"
              interruptedCalls
              { stateWithoutUnknown with Keys = Map.remove "c" stateWithoutUnknown.Keys }
              _.IsLost
          rejects
              "rejects an older value at the newer revision"
              interruptedCalls
              (set "a" (stored "a1" 1L 7L 4L) stateWithoutUnknown)
              _.IsLost
          rejects "rejects a write that was applied twice" interruptedCalls (set "a" (stored "a2" 1L 7L 5L) stateWithoutUnknown) _.IsLost
          rejects
              "rejects a revision that is not the acknowledged one"
              interruptedCalls
              (set "a" (stored "a2" 1L 6L 4L) stateWithoutUnknown)
              _.IsLost
          rejects
              "rejects a deleted key that exists again"
              interruptedCalls
              (set "b" (stored "b0" 4L 4L 1L) stateWithoutUnknown)
              _.IsUninvited
          rejects
              "rejects a refused put that happened"
              interruptedCalls
              { set "b" (stored "b1" 8L 8L 1L) stateWithoutUnknown with Revision = 8L }
              _.IsUninvited
          rejects "rejects half a transaction" interruptedCalls (set "c" (stored "c2" 7L 7L 1L) stateWithUnknown) _.IsTorn
          rejects "rejects a transaction at two revisions" interruptedCalls (set "c" (stored "c3" 7L 7L 2L) stateWithUnknown) _.IsTorn
          rejects
              "rejects missing changes below the revision"
              interruptedCalls
              { stateWithoutUnknown with Revision = 8L }
              _.IsRevisionsMissing
          rejects "rejects data above the revision" interruptedCalls { stateWithUnknown with Revision = 7L } _.IsRevisionOutside
          rejects "rejects one revision for two calls" (calls (Acknowledged 7L)) stateWithUnknown _.IsRevisionTwice
          rejects "rejects a revision that was used before" (calls (Acknowledged 4L)) stateWithUnknown _.IsRevisionOutside
          rejects
              "rejects a later call with an earlier revision"
              [ [ put "a" "a1" 10L 20L (Acknowledged 6L) ]; [ put "b" "b1" 30L 40L (Acknowledged 5L) ] ]
              { Revision = 6L; Keys = Map [ "a", stored "a1" 1L 6L 3L; "b", stored "b1" 4L 5L 2L ] }
              _.IsOutOfOrder
          testCase "accepts a call without a reply that takes effect a run later" (fun () ->
              match History.check before interruptedCalls stateWithoutUnknown with
              | Error violations -> failtest $"refused for %A{violations}"
              | Ok round ->
                  match History.checkAfter round.Pending stateWithoutUnknown [] stateWithUnknown with
                  | Ok later -> Expect.equal (later.UnknownButApplied, later.Pending) (1, []) "what became of the open call"
                  | Error violations -> failtest $"refused for %A{violations}")
          rejects
              "rejects calls after one of the same key that has no outcome"
              [ [ put "a" "a1" 10L 20L (Unknown "reset"); put "a" "a2" 30L 40L (Acknowledged 5L) ] ]
              { before with Revision = 5L; Keys = Map.add "a" (stored "a2" 1L 5L 3L) before.Keys }
              _.IsAfterUnknown ]
