/// A client reads what it has written, or heard of, without being told to.
module ClientSessionTests

open System
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Client
open Regatta.Protocol.Mvcc
open Regatta.Protocol.Sessions
open Regatta.Protocol.V1
open FakeSite
open ClientCalls

/// The token of a session that has seen this revision of the table `default`, in the history and incarnation of a fake site's watch.
let private sessionToken (incarnation: int64) (revision: int64) =
    let seenTable = SeenTable(Guid(Array.create 16 1uy), incarnation, revision)
    SessionToken.Empty.With(table.Span, &seenTable).ToString()

let private respondWithToken (site: Site) token = site.State.Trailers <- [ SessionToken.MetadataName, token ]

let private read (client: RegattaClient) key =
    task {
        let! _ = client.Kv.RangeAsync(get key, noCancellation)
        ()
    }

let private sessions =
    testList
        "Without a session of the caller's"
        [ taskCase "a client sends what it has seen of a table, for each table alone" (fun () ->
              task {
                  use! site = start ()
                  use client = connect longTimeout [ site.Endpoint ]
                  respondWithToken site (sessionToken 7L 5L)
                  do! read client "a"
                  do! read client "a"
                  let! _ = catchFailure (client.Kv.RangeAsync(RangeRequest(Table = bytes "other", Key = bytes "a"), noCancellation))
                  Expect.equal (List.ofSeq site.State.Sessions) [ ""; sessionToken 7L 5L; "" ] "its tokens"
              })

          taskCase "a client finds a change that a watch has told it of" (fun () ->
              task {
                  use! site = start ()
                  site.State.Changes <- [ [ WatchEvent(Kv = KeyValue(Key = bytes "a", ModRevision = 1L)) ] ]
                  use client = connect longTimeout [ site.Endpoint ]
                  let changes = client.Kv.WatchAsync(CreateWatch(Table = table, StartRevision = 1UL), noCancellation).GetAsyncEnumerator()
                  let! _ = changes.MoveNextAsync()
                  do! changes.DisposeAsync()
                  do! read client "a"
                  Expect.equal (Seq.last site.State.Sessions) (sessionToken 7L 1L) "the watch's revision"
              })

          taskCase "a client goes on when the table was created again" (fun () ->
              task {
                  use! site = start ()
                  use client = connect longTimeout [ site.Endpoint ]
                  respondWithToken site (sessionToken 7L 5L)
                  do! read client "a"

                  site.State.Fault <-
                      fun _ _ ->
                          site.State.Fault <- fun _ _ -> Task.CompletedTask
                          let trailers = Metadata()
                          trailers.Add(SessionToken.MetadataName, sessionToken 9L 0L)
                          Task.FromException(RpcException(Status(StatusCode.FailedPrecondition, "created again"), trailers))

                  do! read client "a"
                  Expect.equal (Seq.last site.State.Sessions) (sessionToken 9L 0L) "the second attempt"
              })

          taskCase "a client with Session.None sends none" (fun () ->
              task {
                  use! site = start ()
                  use client = connectWithSession Session.None longTimeout [ site.Endpoint ]
                  respondWithToken site (sessionToken 7L 5L)
                  do! read client "a"
                  do! read client "a"
                  Expect.isEmpty site.State.Sessions "no token"
              }) ]

let all = sessions
