module Regatta.Server.Tests.UpstreamProbeTests

open System
open System.Collections.Immutable
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Protocol.Replication
open Regatta.Replication.Pull
open Regatta.Server.Leadership
open Regatta.Server.Peers
open Regatta.Server.Replication.Staleness
open Regatta.Server.Tests.AuthorizerFixtures
open Regatta.Server.Tests.SiteFixtures
open Regatta.Tables

let private upstream = ImmutableArray.Create(Uri "http://eu:8444")

/// The probes of a site of one node get these answers in turn.
let private createProbe (site: SiteParts) (answers: Task<ProbeResponse> list) =
    let remaining = Collections.Generic.Queue answers

    site.Add(
        stub<IRemoteSiteClient>(fun name _ ->
            match name with
            | "get_UpstreamAddresses" -> Some upstream
            | "get_UpstreamNode" -> Some upstream[0]
            | "ProbeWatermarksAsync" -> Some(remaining.Dequeue())
            | _ -> None)
    )

    site.Add(stub<ISitePeerRpc>(fun _ _ -> Some ImmutableArray<int64>.Empty))
    site.Create<PeerRpcClient>() |> ignore
    site.Create<PeerWatermarkProbe>() |> ignore
    site.Create<RoundTripTracker>() |> ignore
    site.Create<UpstreamWatermarkProbe>()

let tests =
    testList
        "probes of the upstream"
        [ testCase "an outage goes on while the next probe is late, before that probe has ended" (fun () ->
              use site = followerSite ()
              let failed = Task.FromException<ProbeResponse>(LeaderSiteException(LeaderSiteFailure.Unreachable, "no route"))
              let probe = createProbe site [ failed; TaskCompletionSource<ProbeResponse>().Task ]
              probe.ProbeAllAsync(CancellationToken.None).GetAwaiter().GetResult()
              probe.ProbeAllAsync CancellationToken.None |> ignore

              let durations =
                  [ for _ in 1..2 do
                        site.Time.Advance(TimeSpan.FromSeconds 3.)
                        (nonNull probe.Outage).Duration.TotalSeconds ]

              Expect.equal durations [ 0.; 6. ] "the outage after three seconds and after six") ]
