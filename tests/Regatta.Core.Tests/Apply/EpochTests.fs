/// Tests of site epochs: which site's writes a table accepts, and that all sites come to the same history.
module Regatta.Core.Tests.EpochTests

open Expecto
open FsCheck.FSharp
open Regatta.Core
open Regatta.Core.Tests.Build
open Regatta.Testing

let private epoch number site promotedBy = SiteEpoch(int64 number, site, promotedBy)
let private epochOf incarnation epoch = EpochCommand(epoch, incarnation) :> TableCommand
let private beginEpoch = epochOf incarnation

/// What a table does with a command in an epoch: the next epoch, and whether the command takes a revision.
let private expected (now: SiteEpoch) (command: TableCommand) =
    let accepts = now.Number = 0L || now.Site = localSite

    match command with
    | :? EpochCommand as next ->
        let isNewEpoch = next.Epoch.CompareTo now > 0 && next.Incarnation = incarnation && (next.Epoch.IsForced || accepts)
        (if isNewEpoch then next.Epoch else now), isNewEpoch
    | _ -> now, accepts

let private commands =
    let site = Gen.elements [ localSite; remoteSite ]

    let epochs =
        Gen.map3 epoch (Gen.choose (1, 6)) site site
        |> Gen.map2 epochOf (Gen.frequency [ 5, Gen.constant incarnation; 1, Gen.constant (Incarnation(incarnation.History, 99L)) ])

    let puts = Gen.choose (1, 5) |> Gen.map (fun key -> put $"k{key}" "v")
    Gen.frequency [ 2, epochs; 3, puts ] |> Gen.listOf |> Gen.resize 30

let private shrink (commands: TableCommand list) = seq { for at in 0 .. commands.Length - 1 -> List.removeAt at commands }

let private play (commands: TableCommand list) =
    let oneByOne = TableUnderTest localSite
    let mutable now = SiteEpoch()

    for command in commands do
        let next, takesRevision = expected now command
        let before = oneByOne.Applied.Revision
        let result = oneByOne.ApplyOne command
        Expect.equal (oneByOne.Applied.Revision - before) (if takesRevision then 1L else 0L) $"the revision of {command} in %O{now}"

        Expect.equal
            (result :? NotLeaderSiteResult)
            (not takesRevision && not (command :? EpochCommand))
            "only a client's write is refused so"

        Expect.equal oneByOne.Applied.Epoch next "the epoch"
        now <- next

    let together = TableUnderTest localSite
    if not commands.IsEmpty then together.Apply commands |> ignore
    // A follower site has the same history, no matter which site leads.
    let follower = TableUnderTest remoteSite
    follower.Follow oneByOne

    for other in [ together; follower ] do
        Expect.equal
            (other.Applied.Revision, other.Applied.Chain, other.Applied.Epoch, other.Content)
            (oneByOne.Applied.Revision, oneByOne.Applied.Chain, oneByOne.Applied.Epoch, oneByOne.Content)
            "the same history and content"

let tests =
    testList
        "site epochs"
        [ Property.test
              "a table accepts only the writes of the site that leads, and all sites agree"
              (Scale.pick 2_000 100_000)
              commands
              shrink
              play

          testCase "epochs are ordered by number, then by site, and a forced one wins" (fun () ->
              let ordered =
                  List.indexed
                      [ SiteEpoch()
                        epoch 1 localSite remoteSite
                        epoch 1 localSite localSite
                        epoch 1 remoteSite localSite
                        epoch 2 localSite remoteSite ]

              Expect.equal [ for _, item in ordered -> item.IsForced ] [ false; false; true; false; false ] "forced"

              for (i, a), (j, b) in List.allPairs ordered ordered do
                  Expect.equal (SiteEpoch.op_LessThan (a, b), SiteEpoch.op_LessThanOrEqual (a, b)) (i < j, i <= j) $"{i} before {j}"
                  Expect.equal (SiteEpoch.op_GreaterThan (a, b), SiteEpoch.op_GreaterThanOrEqual (a, b)) (i > j, i >= j) $"{i} after {j}")

          testCase "a site that has handed over accepts nothing more, and cannot hand over again" (fun () ->
              let table = TableUnderTest localSite
              table.ApplyOne(beginEpoch (epoch 1 remoteSite localSite)) |> ignore
              resultAs<NotLeaderSiteResult>(table.ApplyOne(put "k" "v")) |> ignore
              Expect.isFalse (resultAs<ReplicatedResult>(table.ApplyOne(beginEpoch (epoch 2 remoteSite localSite)))).IsApplied "again"
              Expect.equal table.Applied.Revision 1L "one revision") ]
