/// Correct observations pass the checks, and modified ones are refused. The checkers of spec/ have their own tests; these cover the
/// conversion of a run's observations, and the checks that only the chaos suite has.
module Regatta.Chaos.Tests.CheckTests

open Expecto
open Regatta.Chaos
open Regatta.Spec

let private key text = Bytes.OfText text
let private put name value = Command.Put { Key = key name; Value = key value; PrevKv = false }

let private accounts amounts =
    Command.Txn
        { Compares = []
          Success = amounts |> List.mapi (fun at amount -> Client.put (key $"bank/{at}") (key $"{amount}#1.{at}"))
          Failure = [] }

let private commands =
    [ accounts [ 100; 100; 100; 100; 100; 100 ]
      put "reg/01" "a#1.7"
      put "list/1" "1.1,1.2,2.1"
      Command.Delete { Range = KeyRange.single (key "reg/01"); PrevKv = false; Count = false }
      put "reg/01" "b#2.8" ]
    |> List.mapi (fun at command -> int64 at + 1L, command)

let private states =
    commands
    |> List.scan (fun state (_, command) -> Table.apply state command |> fst) (Observations.create [] 1L [] []).InitialState

let private call client startedAt endedAt request outcome inSession =
    { Observation =
        { Client = client
          Request = request
          Began = startedAt
          Ended = endedAt
          Outcome = outcome }
      Kind = "test"
      Client = $"test {client}"
      NodeId = { Site = 0; Node = 0 }
      InSession = inSession
      Staleness = None
      StalenessLimit = None
      SessionRevision = 0L
      Failure = "" }

/// Each command is a client's call, followed by reads of the resulting states.
let private writes =
    [ for revision, command in commands ->
          let _, reply = Table.apply states[int revision - 1] command
          call 1 (revision * 100L) (revision * 100L + 50L) (Request.Write command) (Outcome.Answered reply) false ]

let private read client time revision range inSession =
    let query = Query.Range(Client.rangeOp range, RevisionFilter.None)
    call client time (time + 10L) (Request.LocalRead query) (Outcome.Answered(Table.query states[revision] query)) inSession

let private reg = KeyRange.single (key "reg/01")

let private watched =
    { Name = "watcher"
      Received =
        [ for KeyValue(revision, effects) in (List.last states).Changelog.Records do
              for event in Effect.toEvents effects do
                  revision, event ]
      Gaps = [] }

/// A watch that was told at a given time that the changelog starts at a revision. Two revisions are kept, and the third one was started at
/// 300.
let private compactedWatch oldest notifiedAt =
    { watched with
        Received = List.filter (fun (revision, _) -> revision >= oldest) watched.Received
        Gaps = [ { From = 1L; Until = oldest; ReportedAt = notifiedAt } ] }

let private observations calls watched = Observations.create commands 2L (List.sortBy _.Observation.Began (writes @ calls)) watched

let private findings observations =
    Checks.serializability observations
    @ Checks.requestedBounds observations
    @ Checks.linearizability observations
    @ Checks.invariants observations
    @ Checks.retention observations
    @ Checks.watches observations

let private checksOf calls watched = findings (observations calls watched) |> List.map _.Check |> List.distinct
let private validReads = [ read 2 260L 2 reg true; read 2 600L 5 reg true; read 3 700L 5 Transactions.bankKeys false ]

let private withResponse (call: RecordedCall) (change: Response -> Response) =
    match call.Observation.Outcome with
    | Outcome.Answered reply ->
        let reply = { reply with Response = change reply.Response }

        { call with Observation = { call.Observation with Outcome = Outcome.Answered reply } }
    | _ -> failtest "it has no answer"

let private bankTxn time =
    let gets = List.init Transactions.accounts (fun at -> Client.get (key $"bank/{at}"))
    let query = Query.Txn { Compares = []; Success = gets; Failure = [] }
    call 3 time (time + 10L) (Request.LocalRead query) (Outcome.Answered(Table.query states[5] query)) false

/// One account less.
let private withoutOneAccount call =
    withResponse call (function
        | Response.Range answer -> Response.Range { answer with Kvs = answer.Kvs.Tail; Count = answer.Count - 1L }
        | Response.Txn(succeeded, responses) ->
            Response.Txn(succeeded, Response.Range { Kvs = []; More = false; Count = 0L } :: responses.Tail)
        | other -> failtest $"{other} is no range")

let private emptied call = withResponse call (fun _ -> Response.Range { Kvs = []; More = false; Count = 0L })

let private cases =
    [ "as it was", validReads, [ watched ], []
      "a session that goes back", validReads @ [ read 2 800L 2 reg true ], [ watched ], [ "sessions" ]
      "one that is no session's may go back",
      validReads @ [ read 4 800L 2 reg false; read 4 900L 5 reg false; read 4 950L 2 reg false ],
      [ watched ],
      []
      "an answer that says that it is fresher than it is",
      validReads @ [ { read 4 800L 2 reg false with Staleness = Some 100L } ],
      [ watched ],
      [ "staleness" ]
      "an answer that may be staler than was asked for",
      validReads @ [ { read 4 900L 5 reg false with Staleness = Some 60_000L; StalenessLimit = Some 50_000L } ],
      [ watched ],
      [ "staleness" ]
      "an answer that does not say how stale it is, though a bound was asked for",
      validReads @ [ { read 4 900L 5 reg false with StalenessLimit = Some 50_000L } ],
      [ watched ],
      [ "staleness" ]
      "a bound that was kept",
      validReads @ [ { read 4 900L 5 reg false with Staleness = Some 40_000L; StalenessLimit = Some 50_000L } ],
      [ watched ],
      []
      "a state from before another session's token",
      validReads @ [ { read 4 900L 2 reg false with SessionRevision = 5L } ],
      [ watched ],
      [ "sessions" ]
      "a transaction that sees all accounts", validReads @ [ bankTxn 900L ], [ watched ], []
      "one that does not see all the money",
      validReads @ [ withoutOneAccount (bankTxn 900L) ],
      [ watched ],
      [ "strict serializability"; "invariants" ]
      "no account after the bank was opened",
      validReads @ [ emptied (read 3 800L 5 Transactions.bankKeys false) ],
      [ watched ],
      [ "strict serializability"; "invariants" ]
      "an account that is missing",
      validReads @ [ withoutOneAccount (read 3 800L 5 Transactions.bankKeys false) ],
      [ watched ],
      [ "strict serializability"; "invariants" ]
      "an event that is missing", validReads, [ { watched with Received = List.removeAt 2 watched.Received } ], [ "watches" ]
      "an event that came twice",
      validReads,
      [ { watched with Received = watched.Received @ [ List.last watched.Received ] } ],
      [ "watches" ]
      "events of which a node had the history no more", validReads, [ compactedWatch 2L 360L ], []
      "events that a node should still have had", validReads, [ compactedWatch 2L 250L ], [ "watches" ]
      "and more of them than it may have given up by then", validReads, [ compactedWatch 3L 360L ], [ "watches" ]
      "a linearizable read of an older state",
      validReads
      @ [ (let old = read 5 800L 2 reg false in { old with Observation = { old.Observation with Request = Client.read reg } }) ],
      [ watched ],
      [ "strict serializability"; "linearizability per key" ] ]

/// A leased key is written at revision 1 and deleted at 2, which a client has seen at 150.
let private leased promise =
    let commands =
        [ 1L, put "lease/1" "#9.1"
          2L, Command.Delete { Range = KeyRange.single (key "lease/1"); PrevKv = false; Count = false } ]

    let observed = Observations.create commands 1L [] []
    let range = KeyRange.single (key "reg/01")
    let query = Query.Range(Client.rangeOp range, RevisionFilter.None)
    let seen = call 1 140L 150L (Request.LocalRead query) (Outcome.Answered(Table.query observed.FinalState query)) false
    Checks.leases { observed with Calls = seen :: observed.Calls; Promises = [ promise ] }

let private leases =
    let promise = { Value = key "#9.1"; Until = 100L; Released = System.Int64.MaxValue }

    [ for name, promise, expected in
          [ "a lease that has ended in time", promise, 0
            "a lease that was to last longer", { promise with Until = 151L }, 1
            "a lease whose holder did not need it any more", { promise with Until = 200L; Released = 130L }, 0 ] do
          testCase name (fun () -> Expect.equal (leased promise).Length expected "findings")
      testCase "an earlier holder of a lock that writes after a later one" (fun () ->
          let write number at = at, put "guarded/lock/1" $"{number}#1.{at}"
          let findings locks = Checks.leases (Observations.create (List.mapi (fun at lock -> write lock (int64 at + 1L)) locks) 1L [] [])
          Expect.isEmpty (findings [ 3; 3; 7; 10 ]) "in order"
          Expect.equal (findings [ 3; 7; 3; 10 ]).Length 1 "one too late") ]

let private caches =
    let first, second = (key "a#1.7", 2L), (key "b#2.8", 5L)
    let update revision value = { Revision = revision; KeyCount = Option.count value; Changed = [ key "reg/01", value ] }
    let listed, deleted, rewritten = update 3L (Some first), update 4L None, update 5L (Some second)

    let correct: CacheHistory =
        { Name = "cache"
          Prefix = "reg/"
          Updates = [ listed; deleted; rewritten ]
          Last = Map [ key "reg/01", second ] }

    [ for name, cache, expected in
          [ "that equals the table at each revision", correct, 0
            "that merges two revisions", { correct with Updates = [ listed; rewritten ] }, 0
            "with the value of another revision", { correct with Updates = [ update 3L (Some second); rewritten ] }, 1
            "that keeps a deleted key", { correct with Updates = [ listed; update 4L (Some first); rewritten ] }, 1
            "that does not name a changed key", { correct with Updates = [ listed; { rewritten with Changed = [] } ] }, 1
            "with one key too many", { correct with Updates = [ { listed with KeyCount = 2 }; rewritten ] }, 1
            "that repeats an update", { correct with Updates = [ listed; listed; rewritten ] }, 1
            "that ends before the last change", { correct with Updates = [ listed; deleted ]; Last = Map.empty }, 1 ] do
          testCase $"a cache {name}: {expected} findings" (fun () ->
              Expect.hasLength (CacheChecks.check (observations [] []) [ cache ]) expected "findings") ]

let tests =
    testList
        "checks"
        [ yield! leases
          yield! caches
          for name, calls, watched, expected in cases do
              testCase name (fun () -> Expect.equal (checksOf calls watched) expected "the checks that find something")
          testCase "an acknowledged write that is missing from the history" (fun () ->
              let lost =
                  { observations validReads [ watched ] with
                      Records = (observations validReads []).Records |> List.truncate 4 }

              Expect.contains
                  (Checks.serializability lost |> List.map _.Why)
                  "an acknowledged write is not in the table's history"
                  "it is found")
          testCase "a change without a request is reported with the writes to its keys" (fun () ->
              let doubled =
                  { observations [] [] with
                      Calls = writes |> List.filter (fun call -> call.Observation.Began <> 500L) }

              let finding = Checks.serializability doubled |> List.exactlyOne
              Expect.stringStarts finding.Why "revision 5 did what nobody had asked for" "it is found"
              Expect.equal (finding.Core |> List.map _.Observation.Began) [ 200L; 400L ] "its key's writes")
          testCase "a list that has an element twice" (fun () ->
              let twice = Observations.create [ 1L, put "list/1" "1.1,2.1,1.1" ] 1L [] []
              Expect.equal (Checks.invariants twice |> List.map _.Why) [ "the list list/1 has an element twice" ] "it is found")
          testCase "a list that had an element twice and was then reset" (fun () ->
              let twice = Observations.create [ 1L, put "list/1" "1.1,2.1,1.1"; 2L, put "list/1" "3.1" ] 1L [] []
              Expect.equal (Checks.invariants twice |> List.map _.Why) [ "the list list/1 has an element twice" ] "it is found")
          testCase "a failing history is reduced to the calls in question and a few others" (fun () ->
              let finding = findings (observations (validReads @ [ read 2 800L 2 reg true ]) [ watched ]) |> List.exactlyOne
              Expect.isLessThanOrEqual finding.Core.Length 12 "calls"
              Expect.contains (finding.Core |> List.map _.Observation.Began) 800L "the read that goes back") ]
