/// The checks of `chaos releases`, on small handwritten runs.
module Regatta.Chaos.Tests.ReleaseTests

open System
open Expecto
open Regatta.Chaos.Operators
open Regatta.Chaos.Releases

let private at (time: int) : Period = { Began = int64 time * 10L; Ended = int64 time * 10L + 1L }
let private acknowledged time act = { Act = act; Time = at time; IsAcknowledged = true }
let private unacknowledged time act = { acknowledged time act with IsAcknowledged = false }
let private release number : Release = { Number = number; Version = number }
let private listing ring nth version : Listing = { Revision = int64 (64 * nth + 2 * (ring + 1)); Content = Flags.content version }

/// A read of the nth revision of a ring, at a follower site.
let private read source time ring nth version : Reading =
    { Client = "reader"
      Node = { Site = 1; Node = 0 }
      Ring = ring
      Period = at time
      Source = source
      Session = None
      Staleness = None
      Listing = listing ring nth version }

let private local = read LocalRead
let private latest = read GlobalRead
let private inSession (reading: Reading) = { reading with Session = Some 1 }
let private start = acknowledged 1 (Admitted(release 1, 0))
let private abort = acknowledged 2 (Aborted(release 1))
let private rollback = Admitted({ Number = 2; Version = 0 }, 0)
let private force = acknowledged 5 (SitePromoted(1, true))
let private completed = [ start; acknowledged 2 (Completed(release 1)) ]

let private case name expected actions readings =
    testCase name (fun () ->
        let run =
            { Bake = TimeSpan.FromMicroseconds 100.0
              Actions = actions
              Readings = readings
              Published = [] }

        Expect.equal (ReleaseChecks.findings run |> List.map fst |> List.distinct) expected "the checks that fail")

let private finds what check = case $"the check '%s{check}' finds %s{what}" [ check ]
let private allows what = case $"the checks allow %s{what}" []

let private confined =
    [ finds "a draft" "confined" [ start ] [ local 2 0 2 5 ]
      finds "half a release" "confined" [ start ] [ { local 2 0 2 1 with Reading.Listing.Content = Map [ Flags.versionKey, "1" ] } ]
      finds "a replaced release that returns" "confined" completed [ latest 3 0 2 1; local 5 0 3 0 ]
      allows "a rollback" (completed @ [ acknowledged 4 rollback ]) [ latest 3 0 2 1; local 5 0 3 0 ]
      allows "an unacknowledged start that takes effect late" [ unacknowledged 1 start.Act ] [ latest 2 0 1 0; latest 3 0 2 1 ] ]

let private inOrder =
    [ finds "a bake that ends early" "in order" [ start ] [ local 2 1 2 1 ]
      allows "the next ring after the bake time" [ start ] [ local 20 1 2 1 ]
      finds "a paused release that moves on" "in order" [ start; acknowledged 2 (Paused(release 1, 0)) ] [ local 20 1 2 1 ]
      allows "a rollback that moves on by itself" (completed @ [ acknowledged 4 rollback ]) [ latest 5 2 3 0 ]
      finds "a skipped ring" "in order" [ unacknowledged 1 start.Act ] [ local 20 1 2 1; latest 21 0 1 0 ] ]

let private contained =
    [ finds "a release that survives its abort" "contained" [ start; abort ] [ latest 3 0 2 1 ]
      allows "an unacknowledged abort without effect" [ start; unacknowledged 2 abort.Act ] [ latest 3 0 2 1 ]
      allows "an aborted release at a lagging site" [ start; abort ] [ latest 3 0 3 0; local 4 0 2 1 ]
      finds "a replay to a watch" "contained" [ start; abort ] [ latest 3 0 3 0; local 4 0 3 0; read (Watched(listing 0 1 0)) 5 0 2 1 ]
      allows "an abort that a forced promotion loses" [ start; abort; force ] [ latest 3 0 3 0; latest 6 0 9 1 ]
      finds "a lost abort that the promoted site had" "contained" [ start; abort; force ] [ latest 3 0 3 0; local 4 0 3 0; latest 6 0 9 1 ] ]

let private withinRing =
    [ finds "a lost start" "durability" [ start ] [ latest 2 0 1 0 ]
      finds "a lost rollback" "durability" (completed @ [ acknowledged 4 rollback ]) [ latest 5 0 2 1 ]
      finds "a lost hotfix" "durability" [ acknowledged 1 (Hotfixed 1) ] [ latest 2 0 1 0 ]
      finds "two contents of one revision" "revisions" [ start ] [ local 2 0 2 0; local 3 0 2 1 ]
      finds "a stale read" "site reads" [] [ local 1 0 2 0; read SiteRead 2 0 1 0 ]
      finds "a stale read" "global reads" [] [ local 1 0 2 0; latest 2 0 1 0 ]
      finds "a bound that is too low" "staleness" [] [ local 1 0 2 0; { local 3 0 1 0 with Staleness = Some 5L } ]
      finds "a session that changes rings" "sessions" [ start ] (List.map inSession [ local 2 0 2 1; local 3 1 2 0 ])
      finds "a skipped revision" "watches" [ start ] [ local 2 0 2 1; read (Watched(listing 0 1 0)) 3 0 3 0 ]
      finds "a wrong cache" "caches" [ start ] [ local 2 0 2 1; read (Watched(listing 0 1 0)) 3 0 2 0 ]
      testCase "the check 'caches' finds a library cache with the content of another revision" (fun () ->
          let failedChecks version =
              let copy = listing 0 2 version

              let update =
                  { Actor = "cache"
                    During = at 3
                    Event = Published(Flags.table, copy, set copy.Content.Keys) }

              let run =
                  { Bake = TimeSpan.Zero
                    Actions = [ start ]
                    Readings = [ local 2 0 2 1 ]
                    Published = [ update ] }

              ReleaseChecks.findings run |> List.map fst

          Expect.equal (failedChecks 1, failedChecks 0) ([], [ "caches" ]) "the checks that fail") ]

let private runs =
    [ testCase "90 consecutive seeds cover every step, fault and timing" (fun () ->
          Expect.hasLength ([ 7..96 ] |> List.collect Scenario.ofSeed |> List.distinct) (10 * 6 * 3) "episodes")
      testCase "a run without readers is void" (fun () ->
          Expect.isNonEmpty
              (ReleaseChecks.coverageGaps { Bake = TimeSpan.Zero; Actions = [ start; abort ]; Readings = []; Published = [] })
              "gaps") ]

let tests = testList "releases" (confined @ inOrder @ contained @ withinRing @ runs)
