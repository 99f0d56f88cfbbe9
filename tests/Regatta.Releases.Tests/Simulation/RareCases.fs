/// Scripted histories of one site, for cases that random ones rarely or never reach.
module internal Regatta.Releases.Tests.Simulation.RareCases

open System
open Expecto
open Regatta.Core
open Regatta.Replication.Tests

type private Script() =
    let context = SimulationContext(0, false, IsStormy = false)
    let oracle = Oracle context
    let site = Site(context, oracle, 1, NoBug)
    let operator, controller = Operator(context, oracle, NoBug), Controller(context, oracle, site, NoBug)
    do operator.Init site.Table

    let run step =
        step controller
        context.Time.Advance(TimeSpan.FromSeconds 1.)
        Expect.isEmpty context.Faults "violations"

    member _.Site = site
    member _.Oracle = oracle
    member _.Start() = run operator.Start
    member _.Hotfix() = run operator.Hotfix
    member _.Reconcile() = run _.Reconcile()
    member _.Break revision = site.Table.Apply(BreakCommand(revision, SiteEpoch(), site.Table.Incarnation), None) |> ignore

let tests =
    [ testCase "rings follow a staged table that loses a history break and gets a lower one" (fun () ->
          let script = Script()
          let table = script.Site.Table
          let initial = table.Store.State
          script.Reconcile()

          for revision in [ 2_000_000L; 1_000_000L ] do
              table.Store.State <- initial
              table.Reopen()
              script.Break revision
              // A recovery that finds a lost hotfix takes two decisions.
              script.Reconcile()
              script.Reconcile()
              script.Hotfix()

          let hotfixes = [ for ring in script.Site.Rings.Values -> (script.Oracle.Held ring.Revision).Fixed ]
          Expect.equal hotfixes (List.replicate 3 (script.Oracle.Staged table.Revision).Fixes) "the hotfixes of the rings")

      testCase "a release that reaches a ring after a recovery is retracted, so that no watch replays it" (fun () ->
          let script = Script()
          script.Reconcile()
          let ring = script.Site.Rings["a"]
          let before = ring.Store.State
          script.Start()
          let released = ring.Store.State
          // The recovery reads the ring while the command is still on its way.
          ring.Store.State <- before
          script.Break 1_000_000L
          script.Reconcile()
          ring.Store.State <- released
          script.Reconcile()
          Expect.equal (ring.Content, ring.Applied.Compacted) (script.Site.Table.Content, ring.Revision) "content and compacted revision") ]
