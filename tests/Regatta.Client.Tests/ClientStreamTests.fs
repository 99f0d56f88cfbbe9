module ClientStreamTests

open System
open System.Collections.Generic
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Client
open Regatta.Protocol.Sessions
open Regatta.Protocol.V1
open FakeSite
open ClientCalls

let private allKeysRequest = RangeRequest(Table = table, Key = ByteString.CopyFrom 0uy, RangeEnd = ByteString.CopyFrom 0uy)

let private collect (pages: IAsyncEnumerable<RangeResponse>) =
    task {
        let keys = List<string>()
        let pages = pages.GetAsyncEnumerator()
        let mutable error = None
        let mutable go = true

        while go do
            try
                let! hasNext = pages.MoveNextAsync()
                go <- hasNext

                if hasNext then
                    for pair in pages.Current.Kvs do
                        keys.Add(pair.Key.ToStringUtf8())
            with :? RegattaException as e ->
                error <- Some e
                go <- false

        do! pages.DisposeAsync()
        return List.ofSeq keys, error
    }

let private fill (site: Site) keys =
    for key: string in keys do
        site.State.Put(bytes key, bytes "v") |> ignore

let private streams =
    testList
        "A stream"
        [ taskCase "of pages arrives completely" (fun () ->
              task {
                  use! site = start ()
                  fill site [ "a"; "b"; "c"; "d"; "e" ]
                  use client = connect longTimeout [ site.Endpoint ]
                  let! keys, error = collect (client.Kv.IterateAsync(allKeysRequest, noCancellation))
                  Expect.equal (keys, error) ([ "a"; "b"; "c"; "d"; "e" ], None) "all keys"
              })

          taskCase "moves on to another node before its first page, not after it" (fun () ->
              task {
                  use! broken = start ()
                  use! site = start ()
                  fill broken [ "a"; "b"; "c" ]
                  fill site [ "x" ]

                  broken.State.Fault <-
                      fun name _ -> if name = "IterateRange" then refuseWith StatusCode.Unavailable "no leader" else Task.CompletedTask

                  use client = connect longTimeout [ broken.Endpoint; site.Endpoint ]
                  let! keys, error = collect (client.Kv.IterateAsync(allKeysRequest, noCancellation))
                  Expect.equal (keys, error) ([ "x" ], None) "the other node's keys"

                  broken.State.Fault <-
                      fun name key ->
                          if name = "Page" && key = Bytes.ofText "c" then
                              refuseWith StatusCode.Unavailable "stopping"
                          else
                              Task.CompletedTask

                  use secondClient = connect longTimeout [ broken.Endpoint; site.Endpoint ]
                  let! keys, error = collect (secondClient.Kv.IterateAsync(allKeysRequest, noCancellation))
                  Expect.equal keys [ "a"; "b" ] "its first page, and nothing of another node behind it"
                  Expect.equal (error |> Option.map (fun e -> e.Kind)) (Some FailureKind.Unreachable) "then an error"
              })

          taskCase "updates its session from the first page on" (fun () ->
              task {
                  use! site = start ()
                  fill site [ "a"; "b"; "c" ]
                  let seenTable = SeenTable(Guid.NewGuid(), 1L, 5L)
                  let token = SessionToken.Empty.With(table.Span, &seenTable).ToString()
                  site.State.Headers.Add(SessionToken.MetadataName, token)
                  let session = Session.Begin()
                  use client = connectWithSession session longTimeout [ site.Endpoint ]
                  let pages = client.Kv.IterateAsync(allKeysRequest, noCancellation).GetAsyncEnumerator()
                  let! _ = pages.MoveNextAsync()
                  do! pages.DisposeAsync()
                  Expect.equal session.Token token "who leaves early has seen it"
              })

          taskCase "ends if the next page does not arrive in time" (fun () ->
              task {
                  use! site = start ()
                  fill site [ "a"; "b"; "c" ]
                  let neverCompleted = TaskCompletionSource()

                  site.State.Fault <-
                      fun name key -> if name = "Page" && key = Bytes.ofText "c" then neverCompleted.Task else Task.CompletedTask
                  // The first page, with the connection for it, must come in that time, too.
                  use client = connect (TimeSpan.FromSeconds 5.0) [ site.Endpoint ]
                  let! keys, error = collect (client.Kv.IterateAsync(allKeysRequest, noCancellation))
                  neverCompleted.SetResult()
                  Expect.equal keys [ "a"; "b" ] "what came"
                  Expect.equal (error |> Option.map (fun e -> e.Kind)) (Some FailureKind.TimedOut) "kind"
              }) ]

let all = testList "client" [ streams ]
