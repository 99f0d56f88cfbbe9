/// When a forced promotion gives up fetching newer data from another site.
module Regatta.Server.Tests.CatchUpFailureTests

open System
open System.Threading
open System.Threading.Channels
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Core
open Regatta.Protocol.Replication
open Regatta.Replication
open Regatta.Replication.Feed
open Regatta.Replication.Pull
open Regatta.Server.Calls
open Regatta.Server.Catalogue
open Regatta.Server.Leadership
open Regatta.Server.Promotions
open Regatta.Server.Tests.AuthorizerFixtures
open Regatta.Server.Tests.SiteFixtures
open Regatta.Storage.DataDirectory
open Regatta.Tables.Hosting

let private gaveUp = "site us has revision 9 of table '$catalogue', but this site could catch up only to revision 1"
let private hangLimit = TimeSpan.FromSeconds 60.

/// A stream that stays open after these items.
let private sending (items: FeedItem list) () =
    let channel = Channel.CreateUnbounded<PulledItem>()

    for item in items do
        channel.Writer.TryWrite(PulledItem(item, 9L, Nullable(Incarnation(Guid.Empty, CatalogueKeys.CatalogueIncarnation))))
        |> ignore

    channel.Reader

let private failing (error: exn) () =
    let channel = Channel.CreateUnbounded<PulledItem>()
    channel.Writer.Complete error
    channel.Reader

let rec private otherSite (openStream: unit -> ChannelReader<PulledItem>) : IRemoteSiteClient =
    stub (fun name arguments ->
        match name with
        | "GetClientFor" -> Some(otherSite openStream)
        | "PullAsync" -> Some(openStream().ReadAllAsync(unbox<CancellationToken>(Array.last arguments)))
        | _ -> None)

/// Pulls the catalogue of the site us, which is at revision 9.
let private pull (site: SiteParts) (deadline: CallDeadline) =
    let catalogue = site.Get<TableCatalogue>()
    let row = InventoryTable(Name = "$catalogue", Epoch = CommandProtoMapper.ToProto catalogue.Epoch, Revision = 9UL)
    let us = InventoryResult(Uri "http://us:8444", "us", null)
    site.Create<NewerDataFetcher>() |> ignore
    site.Create<TableCatchUp>().PullAsync(catalogue.Group, catalogue.Incarnation, TableCopyInfo(us, row), ResizeArray [ us ], deadline)

/// A catch-up whose snapshots all fail. Its deadline has a clock of its own. The site's clock jumps by `pause` whenever it is read.
type private CatchUp(openStream: unit -> ChannelReader<PulledItem>, ?pause: TimeSpan) =
    let site = new SiteParts(NodeRole.Follower, [ siteNode otherId "us" null ])
    let deadlineClock = FakeTimeProvider now
    let deadline = CallDeadlinePool(TimeSpan.FromSeconds 10., deadlineClock).Start(anonymous ())
    let snapshots = ref 0

    let fetchSnapshot name _ =
        if name = "StageUpstreamSnapshotAsync" then
            Interlocked.Increment &snapshots.contents |> ignore
            raise (LeaderSiteException(LeaderSiteFailure.SnapshotFetchFailed, "the snapshot broke off"))

        None

    let running =
        site.Time.AutoAdvanceAmount <- defaultArg pause TimeSpan.Zero
        site.Add(otherSite openStream)
        site.Add(stub<IGroupHost> fetchSnapshot)
        (pull site deadline).WaitAsync hangLimit

    member _.SnapshotCount = snapshots.Value
    member _.Elapsed = site.Time.GetUtcNow() - now
    member _.ExpireDeadline() = deadlineClock.Advance(TimeSpan.FromMinutes 1.)
    member _.Finish() = running.GetAwaiter().GetResult()

    /// Advances the clock until the condition holds, or the catch-up has ended.
    member _.RunClockUntil(condition: unit -> bool) =
        while not (running.IsCompleted || condition ()) do
            site.Time.Advance(TimeSpan.FromMilliseconds 100.)
            Thread.Yield() |> ignore

    member catchUp.RunClock() = catchUp.RunClockUntil(fun () -> false)

    interface IDisposable with
        member _.Dispose() = (site :> IDisposable).Dispose()

/// The first attempt fails at once, and the second after a minute. The catch-up must end with the reason of the second.
let private expectToOutlastFirstFailure (pause: TimeSpan) =
    let slow, attempts = Channel.CreateUnbounded<PulledItem>(), ref 0
    let broken = failing (LeaderSiteException(LeaderSiteFailure.Unreachable, "reset"))
    let openStream () = if Interlocked.Increment &attempts.contents = 1 then broken () else slow.Reader
    use catchUp = new CatchUp(openStream, pause)
    catchUp.RunClockUntil(fun () -> attempts.Value > 1)
    let secondAttemptAt = catchUp.Elapsed
    catchUp.RunClockUntil(fun () -> catchUp.Elapsed - secondAttemptAt > TimeSpan.FromMinutes 1.)
    slow.Writer.Complete(LeaderSiteException(LeaderSiteFailure.Unreachable, "no ping"))
    catchUp.RunClock()
    expectAnswer $"{gaveUp} (no ping)" catchUp.Finish

let tests =
    testList
        "the catch-up of a promotion gives up"
        [ testCase "at once if the other site refuses" (fun () ->
              use catchUp = new CatchUp(failing (LeaderSiteException(LeaderSiteFailure.Refused, "no right")))
              expectAnswer $"{gaveUp} (no right)" catchUp.Finish)
          testCase "at once if the other site turns out to be behind" (fun () ->
              use catchUp = new CatchUp(sending [ FeedItem.LeaderBehind() ])
              expectAnswer gaveUp catchUp.Finish)
          testCase "at once if its puller fails" (fun () ->
              use catchUp = new CatchUp(failing (InvalidOperationException()))
              Expect.throwsT<InvalidOperationException> catchUp.Finish "the puller's error")
          testCase "after more than three attempts to fetch a snapshot" (fun () ->
              use catchUp = new CatchUp(sending [ FeedItem.UseSnapshot() ])
              catchUp.RunClock()
              expectAnswer gaveUp catchUp.Finish
              Expect.isGreaterThan catchUp.SnapshotCount 3 "attempts")
          testCase "if the other site stays unreachable for more than 10 seconds" (fun () ->
              use catchUp = new CatchUp(failing (LeaderSiteException(LeaderSiteFailure.Unreachable, "no route")))
              catchUp.RunClock()
              expectAnswer $"{gaveUp} (no route)" catchUp.Finish
              Expect.isGreaterThan catchUp.Elapsed (TimeSpan.FromSeconds 10.) "the time on the fake clock")
          testCase "only once its attempt has failed, however long the first message takes" (fun () ->
              expectToOutlastFirstFailure TimeSpan.Zero)
          testCase "only after a second failure, even if the node is paused for 11 seconds during the first" (fun () ->
              expectToOutlastFirstFailure (TimeSpan.FromSeconds 11.))
          testCase "at the deadline" (fun () ->
              use catchUp = new CatchUp(sending [])
              catchUp.ExpireDeadline()
              expectAnswer gaveUp catchUp.Finish) ]
