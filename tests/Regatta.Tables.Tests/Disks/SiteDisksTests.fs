/// Tests of how free disk space determines which writes a site accepts and which nodes become leader.
module Regatta.Tables.Tests.SiteDisksTests

open System
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Transport
open Regatta.RaftLog.Engines
open Regatta.Tables.Disks
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.FakePeers

let private mib = 1L <<< 20
let private lowWaterBytes = 256L * mib

/// What is free at each level.
let private freeAt level =
    match level with
    | DiskLevel.Normal -> 300L * mib
    | DiskLevel.Low -> 100L * mib
    | _ -> 10L * mib

type private PeerDisk =
    | Tells of DiskLevel
    /// Connected, and has not reported yet.
    | Silent
    | Gone

/// Node 1 among three.
type private ThreeDisks(localLevel: DiskLevel, others: PeerDisk list) =
    let time = FakeTimeProvider()
    let monitor = DiskSpaceMonitor(lowWaterBytes, (fun () -> freeAt localLevel))

    let peer (id: int64) =
        { new IPeer with
            member _.NodeId = id
            member _.Connection = null
            member _.IsConnected = others[int id - 2] <> Gone
            member _.TimeSinceLastMessage = TimeSpan.Zero
            member _.CallAsync(_, _, _, token) = never token }

    let disks = SiteDiskTracker(SiteMembers(1L, [ 1L; 2L; 3L ], (fun id -> peer id)), monitor, time)

    do
        monitor.RefreshLevel() |> ignore

        others
        |> List.iteri (fun index other ->
            match other with
            | Tells level ->
                let message = PeerMessageCodec.EncodeNumbers(ReadOnlySpan [| int64 level; freeAt level |])
                disks.HandlePeerReport(int64 index + 2L, message) |> ignore
            | _ -> ())

    member _.Disks = disks
    member _.Time = time

let private cases =
    [ DiskLevel.Normal, [ Tells DiskLevel.Normal; Tells DiskLevel.Normal ], (true, true), false
      DiskLevel.Normal, [ Tells DiskLevel.Full; Tells DiskLevel.Normal ], (true, true), false
      DiskLevel.Normal, [ Tells DiskLevel.Low; Tells DiskLevel.Low ], (false, true), false
      DiskLevel.Normal, [ Tells DiskLevel.Low; Gone ], (false, true), false
      DiskLevel.Normal, [ Tells DiskLevel.Low; Silent ], (true, true), false
      DiskLevel.Normal, [ Silent; Gone ], (true, true), false
      DiskLevel.Normal, [ Tells DiskLevel.Full; Tells DiskLevel.Full ], (false, false), false
      DiskLevel.Low, [ Tells DiskLevel.Normal; Tells DiskLevel.Normal ], (true, true), true
      DiskLevel.Low, [ Tells DiskLevel.Normal; Tells DiskLevel.Low ], (false, true), true
      DiskLevel.Low, [ Tells DiskLevel.Low; Tells DiskLevel.Low ], (false, true), false
      DiskLevel.Full, [ Tells DiskLevel.Normal; Tells DiskLevel.Normal ], (false, false), true ]

let tests =
    testList
        "Disks of a site"
        [ testCase "a level changes below its mark, and back only at a tenth above it"
          <| fun () ->
              let free = ref 0L
              let monitor = DiskSpaceMonitor(1000L, (fun () -> free.Value))

              for bytes, level in
                  [ 1000L, DiskLevel.Normal
                    999L, DiskLevel.Low
                    1099L, DiskLevel.Low
                    1100L, DiskLevel.Normal
                    249L, DiskLevel.Full
                    274L, DiskLevel.Full
                    275L, DiskLevel.Low ] do
                  free.Value <- bytes
                  monitor.RefreshLevel() |> ignore
                  Expect.equal monitor.Level level $"with {bytes} free"

          testCase "puts need a majority above the low-water mark, deletes one with a reserve, and a low node yields to others"
          <| fun () ->
              for localLevel, others, accepted, shouldYield in cases do
                  let site = ThreeDisks(localLevel, others)
                  let accepts usesReserve = isNull (site.Disks.DescribeShortage usesReserve)
                  Expect.equal (accepts false, accepts true) accepted $"puts and deletes with {localLevel}, %A{others}"
                  Expect.equal site.Disks.ShouldYieldLeadership shouldYield $"whether another one is to lead with {localLevel}, %A{others}"

          testCase "the reason of a refusal names the nodes, their free space and the mark"
          <| fun () ->
              let site = ThreeDisks(DiskLevel.Normal, [ Tells DiskLevel.Low; Tells DiskLevel.Low ])

              Expect.equal
                  (nonNull (site.Disks.DescribeShortage false))
                  "node 2 (100 MiB free) and node 3 (100 MiB free) are below disk.low-water-bytes (256 MiB)"
                  "the clause"

          testCase "a report is valid for ten seconds"
          <| fun () ->
              let site = ThreeDisks(DiskLevel.Low, [ Tells DiskLevel.Normal; Tells DiskLevel.Normal ])
              site.Time.Advance(TimeSpan.FromSeconds 9.)
              Expect.isTrue site.Disks.ShouldYieldLeadership "still"
              site.Time.Advance(TimeSpan.FromSeconds 1.)
              Expect.isFalse site.Disks.ShouldYieldLeadership "nobody is known to have more"

          testCase "a node with a low disk lets others become candidates first, but only for a limited time"
          <| fun () ->
              let site = ThreeDisks(DiskLevel.Low, [ Tells DiskLevel.Normal; Tells DiskLevel.Normal ])
              let options = GroupOptions()
              let delay = LowDiskElectionDelay(site.Disks, options, site.Time)
              let tries = ResizeArray()

              for _ in 1..5 do
                  tries.Add(delay.ShouldDefer())
                  site.Time.Advance options.ElectionTimeout

              Expect.sequenceEqual tries [ true; true; true; true; true ] "for 4.5 s"
              Expect.isFalse (delay.ShouldDefer()) "then it stands: it may be the only one that has all entries" ]
