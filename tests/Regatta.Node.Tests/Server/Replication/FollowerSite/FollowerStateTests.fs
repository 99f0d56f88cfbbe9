/// Tests of follower sites that lag more than the changelog and need snapshots.
module Regatta.Node.Tests.FollowerStateTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Node.Tests.Followers
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Testing

let private t = Bytes.text "t"
type private State = Following.Types.State

/// A leader site that keeps three revisions, and a table that has gone on beyond them.
let private withLeaderFarAhead (body: RunningNode -> Relay -> RunningNode -> Task<unit>) =
    using [ "changelog.max-count", "3" ] (fun leader relay follower ->
        task {
            let! revision = leader.Put("t", "first", "one")
            let! _ = read follower "t" "first" revision
            relay.Close()

            for number in 1..50 do
                let! _ = leader.Put("t", $"k{number}", Noise.text number 2000)
                ()

            let! _ = leader.Clients.Kv.DeleteRangeAsync(DeleteRangeRequest(Table = t, Key = Bytes.text "first"))

            do! waitForCompaction leader 40UL

            do! body leader relay follower
        })

let private expectSameHash (leader: RunningNode) (follower: RunningNode) revision =
    task {
        let! _ = read follower "t" "k50" revision
        let! followerHash = hash follower "t"
        let! leaderHash = hash leader "t"
        Expect.equal followerHash leaderHash "revision, content and history"
    }

let private snapshots =
    [ Nodes.test "catches up from a snapshot, and continues to follow" (fun () ->
          withLeaderFarAhead (fun leader relay follower ->
              task {
                  relay.ForwardTo(portOf leader)
                  do! expectSameHash leader follower 52UL
                  let! deleted = follower.Get("t", "first")
                  Expect.equal deleted None "what was deleted meanwhile"
                  let! revision = leader.Put("t", "k50", "later")
                  let! later = read follower "t" "k50" revision
                  Expect.equal later (Some "later") "followed"
                  let! row = untilState follower "t" State.Following
                  Expect.equal (row.LeaderRevision, row.Reason) (revision, "") "the status"
              }))

      Nodes.test "starts from a snapshot if the changelog was compacted, and uses another one after the next long absence" (fun () ->
          withLeaderFarAhead (fun leader _ _ ->
              task {
                  use followerDir = new TempDirectory()
                  let address = string leader.Node.ReplicationAddress
                  let! follower = start followerDir.Path address []
                  do! expectSameHash leader follower 52UL
                  do! (follower :> IAsyncDisposable).DisposeAsync()

                  for number in 1..50 do
                      let! _ = leader.Put("t", $"k{number}", "again")
                      ()

                  do! waitForCompaction leader 90UL

                  use! again = start followerDir.Path address []
                  do! expectSameHash leader again 102UL

                  let! swept =
                      until (fun () ->
                          task {
                              let found = Directory.GetDirectories(Path.Combine(followerDir.Path, "tables", "10001"))
                              return if found.Length = 1 then Some found else None
                          })

                  // A snapshot of the leader site is named after the hash of its content.
                  Expect.isGreaterThan (string (Path.GetFileName swept[0])).Length 16 $"a snapshot took the table's place, not {swept[0]}"
              }))

      Nodes.test "gets the snapshot from another node of the leader site if the first one's files are damaged" (fun () ->
          task {
              use leaderDir = new TempDirectory()
              use twin = new TempDirectory()
              use followerDir = new TempDirectory()
              let settings = [ "changelog.max-count", "3" ]
              let! leader = Nodes.start leaderDir.Path ([ "tables.names", "t" ] @ settings)

              for number in 1..50 do
                  let! _ = leader.Put("t", $"k{number}", "v")
                  ()

              do! waitForCompaction leader 40UL
              do! (leader :> IAsyncDisposable).DisposeAsync()
              Directory.CreateDirectory twin.Path |> ignore
              copy leaderDir.Path twin.Path
              use! damaged = Nodes.start leaderDir.Path settings
              use! intact = Nodes.start twin.Path settings
              damaged.Host.FilesDamaged <- true
              // Until the other one was asked: whom a node asks first is not said.
              intact.Host.FilesDamaged <- true
              let addresses = $"{intact.Node.ReplicationAddress},{damaged.Node.ReplicationAddress}"
              use! follower = start followerDir.Path addresses []

              while damaged.Host.FileRequestCount = 0 do
                  do! Task.Delay 5

              intact.Host.FilesDamaged <- false
              do! expectSameHash intact follower 50UL
          })

      Nodes.test "gets the snapshot although its link is cut repeatedly" (fun () ->
          withLeaderFarAhead (fun leader relay follower ->
              task {
                  let draw = Random Seed.current
                  let mutable connections = 0

                  relay.CutAfter(
                      Some(fun () ->
                          if Interlocked.Increment &connections > 5 then
                              Int32.MaxValue
                          else
                              lock draw (fun () -> draw.Next(2_000, 12_000)))
                  )

                  relay.ForwardTo(portOf leader)
                  do! expectSameHash leader follower 52UL
                  Expect.isGreaterThan connections 3 "cut"
              }))

      Nodes.test "serves reads while a snapshot is installed, and they see either the old or the new state" (fun () ->
          withLeaderFarAhead (fun leader relay follower ->
              task {
                  let mutable isRunning = true
                  let mutable reads = 0

                  let reading =
                      [ for _ in 1..4 ->
                            Task.Run<unit>(fun () ->
                                task {
                                    while Volatile.Read &isRunning do
                                        let range = RangeRequest(Table = t, Key = Bytes.zero, RangeEnd = Bytes.zero)
                                        let! reply = follower.Clients.Kv.RangeAsync range
                                        let expected = if reply.Header.Revision = 1UL then 1 else 50
                                        Expect.equal reply.Kvs.Count expected $"at revision {reply.Header.Revision}"
                                        Interlocked.Increment &reads |> ignore
                                }) ]

                  let! _ = until (fun () -> task { return if Volatile.Read &reads > 50 then Some() else None })
                  relay.ForwardTo(portOf leader)
                  do! expectSameHash leader follower 52UL
                  let before = Volatile.Read &reads
                  let! _ = until (fun () -> task { return if Volatile.Read &reads > before + 50 then Some() else None })
                  Volatile.Write(&isRunning, false)
                  let! _ = Task.WhenAll reading
                  ()
              }))

      Nodes.test "keeps an installed snapshot after a restart, also without the leader site" (fun () ->
          task {
              use leaderDir = new TempDirectory()
              use followerDir = new TempDirectory()
              use relay = new Relay()
              use! leader = Nodes.start leaderDir.Path [ "tables.names", "t"; "changelog.max-count", "3" ]

              for number in 1..50 do
                  let! _ = leader.Put("t", $"k{number}", "v")
                  ()

              do! waitForCompaction leader 40UL

              relay.ForwardTo(portOf leader)
              let! first = start followerDir.Path relay.Address []
              do! expectSameHash leader first 50UL
              relay.Close()
              do! (first :> IAsyncDisposable).DisposeAsync()
              use! second = start followerDir.Path relay.Address []
              let! followerHash = hash second "t"
              let! leaderHash = hash leader "t"
              Expect.equal followerHash leaderHash "revision, content and history"
          }) ]

let tests = testList "A follower site that lags more than the changelog" snapshots
