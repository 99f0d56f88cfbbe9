/// A follower site takes over from our imitation of a Go Regatta leader site.
module Regatta.Node.Tests.GoMoveTests

open System
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Node.Tests.Followers
open Regatta.Node.Tests.GoSites
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Testing

let private longDeadline = fastPolling @ [ "api.default-deadline", "1h" ]

let private promote (node: RunningNode) (request: PromoteRequest) = (node.Clients.Site.PromoteAsync request).ResponseAsync
let private takeOver node = promote node (PromoteRequest(FromGoRegatta = true))
let private compare (node: RunningNode) = (node.Clients.Site.PlanPromotionAsync(PlanPromotionRequest(FromGoRegatta = true))).ResponseAsync

/// A follower site that has the key `k` of table `t`.
let private withFollower (body: GoLeader -> GoTable -> RunningNode -> Task<unit>) =
    withLeader (fun leader relay followerDir ->
        task {
            let table = leader.State.Add "t"
            put table "k" "v" |> ignore
            use! follower = start followerDir.Path relay.Address longDeadline
            do! ready follower
            do! body leader table follower
        })

let private expectRefused (part: string) (call: Task) =
    task {
        let! status = Status.ofCall call
        Expect.equal status.StatusCode StatusCode.FailedPrecondition status.Detail
        Expect.stringContains status.Detail part "the reason"
    }

let private expectStillFollows (table: GoTable) (follower: RunningNode) =
    task {
        let! revision = follower.Put("t", "through", "the follower")
        Expect.equal revision table.Applied "a write goes to Go Regatta"
    }

let private refusals =
    [ Nodes.test "is refused without the flag, and while the content differs" (fun () ->
          withFollower (fun _ table follower ->
              task {
                  do! expectRefused "use --from-go-regatta" (promote follower (PromoteRequest()))
                  table.Damage(KeyValue(Key = Bytes.text "k", Value = Bytes.text "w"))
                  do! expectRefused "table 't' differs" (compare follower)
                  do! expectRefused "table 't' differs" (takeOver follower)
                  do! expectStillFollows table follower
              }))

      Nodes.test "is refused while others write to the leader site" (fun () ->
          withFollower (fun leader table follower ->
              task {
                  leader.State.BeforeChanges <- fun () -> put table "k" "of another client" |> ignore
                  do! expectRefused "clients still write to table 't'" (takeOver follower)
                  leader.State.BeforeChanges <- ignore
                  let! revision = follower.Put("t", "through", "the follower")
                  Expect.isLessThanOrEqual revision table.Applied "a write goes to Go Regatta"
              }))

      Nodes.test "is refused while the leader site has a table that cannot be here, unless it is given up" (fun () ->
          withFollower (fun leader _ follower ->
              task {
                  leader.State.Add "no@table" |> ignore
                  do! expectRefused "--give-up-tables" (takeOver follower)
                  let request = PromoteRequest(FromGoRegatta = true)
                  request.GiveUpTables.Add "no@table"
                  let! reply = promote follower request
                  Expect.equal [ for table in reply.Tables -> table.Name ] [ "t" ] "the tables"
              })) ]

let private moves =
    [ Nodes.test "warns of the content, the recent writes and the name that this site would refuse later" (fun () ->
          withFollower (fun leader table follower ->
              task {
                  let! clean = compare follower
                  Expect.isEmpty clean.Tables[0].Warnings "an ordinary table"
                  let fromEmptyKey = RequestOp(RequestDeleteRange = RequestOp.Types.DeleteRange(RangeEnd = Bytes.text "a"))

                  for operations in
                      [ [ putOperation "large" (String('v', 3_500_000)) ]
                        [ putOperation (String('k', 1025)) "v" ]
                        [ putOperation "" "v" ]
                        [ fromEmptyKey; putOperation "" "v" ] ] do
                      table.Append(transaction operations) |> ignore

                  leader.State.Add "_odd" |> ignore
                  let! _ = follower.Put("_odd", "k", "v")
                  let! _ = read follower "t" "k" table.Applied
                  table.FirstIndex <- 3UL
                  let! plan = compare follower

                  let expected =
                      [ "access rules, placements and etcd.listen cannot name it"
                        "values above the limit of 2097152 bytes: 1, up to 3500000 bytes at key 'large'"
                        "keys above the limit of 1024 bytes: 1, up to 1025 bytes"
                        "it has the empty key"
                        "records of 3 MiB or more: 1"
                        "a write like that of revision 5 will be refused: key must be set" ]

                  let warnings = plan.Tables |> Seq.collect _.Warnings |> List.ofSeq
                  Expect.hasLength warnings expected.Length $"%A{warnings}"

                  for warning, beginning in List.zip warnings expected do
                      Expect.stringStarts warning beginning "the warning"
              }))

      Nodes.test "compares at the revision of the snapshot, while the table changes before and after it" (fun () ->
          withFollower (fun leader table follower ->
              task {
                  let draw = Random Seed.current
                  let write () = lock draw (fun () -> [ 1..10 ] |> List.iter (fun _ -> table.Append(randomCommand draw) |> ignore))

                  for _ in 1..20 do
                      // The follower site gets these changes only after it has asked for the snapshot.
                      let gate = TaskCompletionSource()
                      leader.State.Gate <- gate.Task
                      write ()
                      let expected = table.Applied, uint64 table.Rows.Length

                      leader.State.OnSnapshot <-
                          fun records ->
                              write ()
                              gate.SetResult()
                              records

                      let! plan = compare follower
                      Expect.equal [ for row in plan.Tables -> row.Revision, row.EqualKeys ] [ expected ] $"seed {Seed.current}"
              }))

      Nodes.test "executes a write itself that reaches Go Regatta only after the promotion" (fun () ->
          withFollower (fun leader table follower ->
              task {
                  let arrived, gate = TaskCompletionSource(), TaskCompletionSource()

                  leader.State.BeforeWrite <-
                      fun () ->
                          arrived.SetResult()
                          gate.Task

                  let writing = follower.Put("t", "late", "v")
                  do! arrived.Task
                  let! _ = takeOver follower
                  gate.SetResult()
                  let! revision = writing
                  let! value = follower.Get("t", "late")
                  Expect.equal (value, table.Applied) (Some "v", 2UL) "the acknowledged write is here, and was there"
                  Expect.isGreaterThan revision 1_000_000_000UL "its revision is one of this site"
              }))

      Nodes.test "is possible by force when Go Regatta is lost" (fun () ->
          withLeader (fun leader relay followerDir ->
              task {
                  put (leader.State.Add "t") "k" "v" |> ignore
                  use! follower = start followerDir.Path relay.Address longDeadline
                  do! ready follower
                  relay.Close()
                  do! expectRefused "use --force" (takeOver follower)
                  let! _ = promote follower (PromoteRequest(Force = true, OldLeaderStopped = true, AcceptLoss = true))
                  let! _ = follower.Put("t", "l", "w")
                  let! _, rows = content follower "t"
                  Expect.equal rows.Length 2 "the old key and the new one"
              }))

      Nodes.test "makes an ordinary leader site: it restarts, gets a follower site, and hands over to it" (fun () ->
          withLeader (fun leader relay followerDir ->
              task {
                  let table = leader.State.Add "t"
                  put table "a" "from the snapshot" |> ignore
                  table.FirstIndex <- 2UL
                  let! first = start followerDir.Path relay.Address longDeadline
                  let! _ = read first "t" "b" (put table "b" "from the log")
                  do! ready first
                  let! _ = takeOver first
                  let! again = Status.ofCall (takeOver first)
                  Expect.equal again.StatusCode StatusCode.OK "the command can be repeated"
                  do! (first :> IAsyncDisposable).DisposeAsync()
                  leader.State.Remove "t"
                  leader.State.Add "only-there" |> ignore
                  use! promoted = start followerDir.Path relay.Address longDeadline
                  let! _ = promoted.Create "new"
                  use elsewhere = new TempDirectory()
                  use! other = start elsewhere.Path $"http://127.0.0.1:{(portOf promoted).Value}" longDeadline
                  do! ready other
                  let! _ = other.Put("t", "c", "through the follower")
                  let fresh = RangeRequest(Table = Bytes.text "t", Key = Bytes.text "a", MaxStalenessMs = 60_000UL)
                  let! _ = other.Clients.Kv.RangeAsync fresh

                  do!
                      until (fun () ->
                          task {
                              let! status = Status.ofCall (promote other (PromoteRequest()))
                              return if status.StatusCode = StatusCode.OK then Some() else None
                          })

                  let! _ = promoted.Put("t", "d", "through the former leader site")
                  let! promotedHash = hash promoted "t"
                  let! otherHash = hash other "t"
                  let! _, rows = content other "t"
                  let! listed = other.Clients.Tables.ListAsync(ListTablesRequest())
                  Expect.equal (promotedHash, rows.Length) (otherHash, 4) "one content and one history"
                  Expect.equal [ for table in listed.Tables -> table.Name ] [ "new"; "t" ] "Go Regatta's list no longer counts"
              })) ]

let tests = testList "The promotion of a follower site of Go Regatta" (refusals @ moves)
