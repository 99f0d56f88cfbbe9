/// Each check of operators' sequences accepts what is allowed, and fails for what is not.
module Regatta.Chaos.Tests.OperatorTests

open Expecto
open Regatta.Chaos.Operators
open Regatta.Chaos.Report

let private table = Layout.permanentTable

/// Events one after the other. The one with index i lasts from 10 i to 10 i + 5.
let private history (events: Event list) : Entry list =
    events
    |> List.mapi (fun index event ->
        { Actor = $"client {index}"
          During = { Began = int64 index * 10L; Ended = int64 index * 10L + 5L }
          Event = event })

let private listing revision pairs : Listing = { Revision = revision; Content = Map((Layout.anchorKey, "always") :: pairs) }
let private empty: Listing = { Revision = 0L; Content = Map.empty }
let private listed revision value = Listed(table, listing revision [ "k/a", value ])
let private written revision value = Written(table, revision, "k/a", value)
let private published revision value = Published(table, listing revision [ "k/a", value ], set [ Layout.anchorKey; "k/a" ])
let private locked fence = Locked(table, fence)
let private used isAccepted = TokenUsed(1, "guest", isAccepted)
let private undid since value = Verified(Undid(table, since, Some(listing 9L [ "k/a", value ])))

let private failedChecks (entries: Entry list) = HistoryChecks.findings entries |> List.map fst

let private passes name events =
    testCase $"{name}: no finding" (fun () -> Expect.isEmpty (HistoryChecks.findings (history events)) "findings")

let private fails check name events =
    testCase $"{name}: the check of {check} fails" (fun () -> Expect.equal (failedChecks (history events)) [ check ] "failed checks")

let private checks =
    [ passes "lists and writes that agree" [ written 3L "x"; listed 3L "x"; listed 3L "x"; written 4L "y"; listed 4L "y" ]
      passes "one revision in two tables" [ listed 3L "x"; Listed(Layout.recreatedTable, listing 3L []) ]
      fails "revisions" "two lists of one revision that differ" [ listed 3L "x"; listed 3L "y" ]
      fails "revisions" "two writes with one revision, also while two sites lead" [ Split; written 3L "x"; written 3L "y" ]
      fails "revisions" "a list that lacks the write of its revision" [ listed 3L "y"; written 3L "x" ]

      passes "a cache that equals the table at an earlier revision" [ CacheAtEnd(table, Some(listing 3L []), listing 4L []) ]
      fails "caches" "a cache that differs from a list of its revision" [ Cached(table, listing 3L []); listed 3L "x" ]
      fails "caches" "a cache that lacks a key in the end" [ CacheAtEnd(table, Some(listing 3L []), listing 4L [ "k/a", "x" ]) ]
      fails "caches" "a cache without a list in the end" [ CacheAtEnd(table, None, listing 4L []) ]
      fails "caches" "a library cache that differs from a list of its revision" [ published 3L "y"; listed 3L "x" ]
      fails "caches" "a library cache that lacks the write of its revision" [ published 3L "y"; written 3L "x" ]
      fails "caches" "a library cache that is not current in the end" [ NotCurrentAtEnd "it is Disconnected" ]
      passes "a library cache that equals the write and the list of its revision" [ written 3L "x"; published 3L "x"; listed 3L "x" ]
      testCase "an update of a library cache must name each key that differs from its previous update" (fun () ->
          let after update = failedChecks [ for entry in history [ published 3L "x"; update ] -> { entry with Actor = "cache" } ]
          Expect.isEmpty (after (Published(table, listing 4L [ "k/a", "y" ], set [ "k/a" ]))) "a named write"
          Expect.equal (after (Published(table, listing 4L [ "k/a", "y" ], Set.empty))) [ "cache updates" ] "an unnamed write"
          Expect.equal (after (Published(table, listing 4L [], Set.empty))) [ "cache updates" ] "an unnamed deletion")

      passes "fencing numbers that grow in each table" [ locked 4L; locked 9L; Locked(Layout.recreatedTable, 2L) ]
      passes "a fencing number that falls while two sites lead" [ locked 9L; Split; locked 4L; Met; locked 10L ]
      fails "fences" "a fencing number that falls" [ locked 9L; locked 4L ]
      fails "fences" "a write below an earlier fencing number" [ locked 9L; written 4L "x" ]
      fails "fences" "a fencing number that is used again" [ locked 9L; locked 9L ]
      fails "fences" "a fencing number below the former leader site's after they met" [ Split; locked 9L; Met; locked 4L ]
      testCase "concurrent locks may have their fencing numbers in any order" (fun () ->
          let concurrent = [ for entry in history [ locked 9L; locked 4L ] -> { entry with During = { Began = 0L; Ended = 5L } } ]
          Expect.isEmpty (failedChecks concurrent) "failed checks")

      passes "a session whose write was reverted" [ SessionRead(table, 0L, true); Reverted table; SessionRead(table, 0L, false) ]
      passes "a session that misses its write from while two sites led" [ Split; Met; SessionRead(table, 8L, false) ]
      fails "sessions" "a session that misses its write from before two sites led" [ Met; Split; SessionRead(table, 0L, false) ]
      fails "sessions" "a session that misses its write from after a revert" [ Reverted table; SessionRead(table, 8L, false) ]

      passes "an empty list of a table that was created again" [ Listed(Layout.recreatedTable, empty) ]
      fails "empty answers" "an empty list of a table that was never empty" [ Listed(table, empty) ]
      fails "empty answers" "a cache that was emptied" [ Cached(table, empty) ]

      passes "a revoked token at a site that does not know yet" [ used false; Revoked "guest"; TokenUsed(0, "guest", false); used true ]
      passes "a revoked token at a site that has lost its disk" [ Revoked "guest"; used false; Wiped 1; used true ]
      passes "a token that was not revoked" [ Revoked "other"; TokenAtEnd(1, "guest", true) ]
      fails "tokens" "a revoked token that is refused and then accepted" [ Revoked "guest"; used false; used true ]
      fails "tokens" "a revoked token that is accepted in the end" [ Revoked "guest"; TokenAtEnd(1, "guest", true) ]

      passes "commands that worked" [ Verified(Leads true); Verified(IsGone true); Verified(Restores(Some(listing 1L []))) ]
      passes "a restore that keeps a write from before the backup" [ written 3L "x"; undid 8L "x" ]
      passes "a write after a restore" [ Met; undid 0L "x"; written 10L "x" ]
      passes "a deleted table that returns at a replaced leader site" [ Split; Verified(IsGone false) ]
      fails "commands" "a restore that keeps a write from after the backup" [ Met; written 3L "x"; undid 8L "x" ]
      fails "commands" "a restored table that does not answer" [ Verified(Undid(table, 0L, None)) ]
      fails "commands" "a promoted site that accepts no write" [ Split; Verified(Leads false) ]
      fails "commands" "a deleted table that answers" [ Verified(IsGone false) ]
      fails "commands" "an empty backup" [ Verified(Restores(Some empty)) ]
      fails "commands" "a backup that cannot be restored" [ Verified(Restores None) ] ]

let private runs =
    [ testCase "a sequence is void if any kind of observation is missing" (fun () ->
          let kinds =
              [ written 1L "x"
                listed 1L "x"
                Cached(table, empty)
                published 1L "x"
                CacheAtEnd(table, None, empty)
                locked 1L
                SessionRead(table, 0L, true)
                used true
                Ran(0, "") ]

          let coverageGaps events = HistoryChecks.coverageGaps (history (Ran(1, "refused") :: List.collect (List.replicate 20) events))
          Expect.isEmpty (coverageGaps kinds) "with all kinds"

          for kind in kinds do
              Expect.hasLength (coverageGaps (List.except [ kind ] kinds)) 1 $"without {kind}")

      testCase "void sequences do not count, and a run that ends early is void" (fun () ->
          let after verdicts =
              let tally = List.fold Sequences.Tally.add (Sequences.Tally.from 7) verdicts
              Sequences.Tally.shouldContinue 2 tally, Sequences.Tally.verdict 2 tally, tally.NextSeed

          Expect.equal (after [ Passed; Void ]) (true, Void, 9) "one of two"
          Expect.equal (after [ Void; Void; Passed; Void; Passed ]) (false, Passed, 12) "two of two"
          Expect.equal (after [ Passed; Void; Void; Void ]) (false, Void, 11) "three void ones in a row"
          Expect.equal (after [ Failed; Passed ]) (false, Failed, 9) "a failed one")

      testCase "a seed always has the same steps, and the long sets have every kind of step" (fun () ->
          let all () = List.map Steps.ofSeed [ 1..300 ] @ List.map Steps.withWitnesses [ 1..30 ]
          Expect.equal (all ()) (all ()) "steps"
          let kind (step: Step) = (fst (Reflection.FSharpValue.GetUnionFields(step, typeof<Step>))).Name
          let drawn = all () |> List.collect List.concat |> List.map kind |> set
          Expect.equal drawn (set [ for case in Reflection.FSharpType.GetUnionCases typeof<Step> -> case.Name ]) "kinds") ]

let tests = testList "operators" (checks @ runs)
