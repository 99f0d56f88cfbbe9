/// When a call that requires a leader also needs the leader site.
module Regatta.Server.Tests.RequireLeaderTests

open System
open Expecto
open Google.Protobuf
open Regatta.Core
open Regatta.Server.Catalogue
open Regatta.Server.Kv
open Regatta.Server.Options
open Regatta.Server.Replication.Staleness
open Regatta.Tables.Hosting
open Regatta.Server.Tests.SiteFixtures

let private withoutWatermarks () =
    UpstreamKind(
        Name = "a leader site without watermarks",
        HasCatalogue = true,
        HasEpochs = true,
        HasFullApi = true,
        ComparesHistory = true,
        RepliesWithGroupIds = true,
        SendsWatermarks = false,
        SendsTableFiles = true,
        ExchangesReports = true,
        CanBeRelayed = true
    )

/// The table has a Raft leader. `staleness` is in seconds; None means unknown.
let private hasLeader (start: unit -> SiteParts) (includesLeaderSite: bool) (upstream: UpstreamKind) (staleness: float option) =
    use site = start ()
    let table = emptyTable ()
    site.Get<ServedTables>().Publish(ServedTableSet([ table ], readOnlyDict []))
    site.Add(ServerOptions(NodeName = "node-a", Etcd = EtcdOptions(RequireLeaderIncludesLeaderSite = includesLeaderSite)))
    site.Add(ReadFreshnessGate((fun _ -> false), (fun () -> null), (fun () -> upstream), (fun () -> SiteEpoch()), site.Time))
    site.Add(stub<IGroupHost>(fun _ _ -> None))
    site.Add(stub<IReadSources>(fun _ _ -> None))
    site.Create<NodeStallDetector>() |> ignore

    for seconds in Option.toList staleness do
        site.MarkFresh table
        site.Time.Advance(TimeSpan.FromSeconds seconds)

    site.Create<RequireLeaderCheck>().HasLeader(ByteString.CopyFromUtf8 table.Name)

let tests =
    testList
        "a required leader"
        [ testCase "that includes the leader site is missing if the copy is more than 10 seconds stale, or of unknown age" (fun () ->
              let answers = List.map (hasLeader followerSite true UpstreamKind.Native) [ Some 10.; Some 10.5; None ]
              Expect.equal answers [ true; false; false ] "has a leader")
          testCase "does not include the leader site without the option" (fun () ->
              Expect.isTrue (hasLeader followerSite false UpstreamKind.Native (Some 60.)) "has a leader")
          testCase "does not depend on staleness at the leader site" (fun () ->
              Expect.isTrue (hasLeader (fun () -> leaderSite []) true UpstreamKind.Native (Some 60.)) "has a leader")
          testCase "does not depend on staleness if the leader site sends no watermarks" (fun () ->
              Expect.isTrue (hasLeader followerSite true (withoutWatermarks ()) None) "has a leader") ]
