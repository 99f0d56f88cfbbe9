/// Tests of the client's watch, which continues at other nodes, and of `regatta kv watch`.
module WatchTests

open System
open System.Collections.Generic
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Cli
open Regatta.Cli.Running
open Regatta.Client
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open FakeSite
open ClientCalls
open RawNodes
open Launched

let private event revision key = WatchEvent(Kv = KeyValue(Key = bytes key, ModRevision = revision))
let private changes = [ [ event 1L "a" ]; [ event 2L "b"; event 2L "c"; event 2L "d" ]; []; [ event 4L "e" ] ]

let private watchAllKeys =
    CreateWatch(Table = table, Key = ByteString.CopyFrom 0uy, RangeEnd = ByteString.CopyFrom 0uy, StartRevision = 1UL)

/// Returns the keys of this many events, or until the watch ends.
let private watchKeys (client: RegattaClient) (request: CreateWatch) count =
    task {
        let receivedKeys = List<string>()
        let messages = client.Kv.WatchAsync(request, noCancellation).GetAsyncEnumerator()
        let mutable error = None

        while receivedKeys.Count < count && error.IsNone do
            try
                let! hasNext = messages.MoveNextAsync()
                Expect.isTrue hasNext "a watch has no end"
                receivedKeys.AddRange(messages.Current.Events |> Seq.map _.Kv.Key.ToStringUtf8())
            with :? RegattaException as e ->
                error <- Some e

        do! messages.DisposeAsync()
        return List.ofSeq receivedKeys, error
    }

/// Breaks once, before an event.
let private failOnceBefore (key: string) (site: Site) =
    let mutable isBroken = false

    site.State.Fault <-
        fun call at ->
            if call = "Event" && Text.Encoding.UTF8.GetString at = key && not isBroken then
                isBroken <- true
                refuseWith StatusCode.Unavailable "the node is stopping"
            else
                Task.CompletedTask

let private client =
    testList
        "The client's watch"
        [ taskCase "continues at the next node at the same event, also within a revision, and only in the same incarnation" (fun () ->
              task {
                  // Before the first event, nothing shows which incarnation has the start revision.
                  for broken, position in [ "a", "1 0 0"; "b", "2 0 7"; "d", "2 2 7"; "e", "3 0 7" ] do
                      use! first = start ()
                      use! second = start ()
                      first.State.Changes <- changes
                      second.State.Changes <- changes
                      failOnceBefore broken first
                      use client = connect longTimeout [ first.Endpoint; second.Endpoint ]
                      let! receivedKeys, error = watchKeys client watchAllKeys 5
                      Expect.equal (receivedKeys, error) ([ "a"; "b"; "c"; "d"; "e" ], None) "every event once"
                      Expect.contains first.State.Calls "Watch 1 0 0" "as it was asked for"
                      Expect.contains second.State.Calls $"Watch {position}" "where it broke"
              })

          taskCase "continues at the next node if the connection ends before the watch was created" (fun () ->
              task {
                  use! site = start ()
                  site.State.Changes <- changes
                  use closing = new RawNode(ClosesBeforeRequest)
                  use client = connect longTimeout [ closing.Endpoint; site.Endpoint ]
                  let! receivedKeys, error = watchKeys client watchAllKeys 5
                  Expect.equal (receivedKeys, error) ([ "a"; "b"; "c"; "d"; "e" ], None) "every event once"
                  do! closing.Served.WaitAsync longTimeout
              })

          taskCase "continues at the next node if one has reached its limit of watches" (fun () ->
              task {
                  use! full = start ()
                  use! site = start ()
                  full.State.Changes <- List.truncate 1 changes
                  full.State.EndOfWatch <- WatchEnd(Code = int StatusCode.ResourceExhausted, Reason = "use another node")
                  site.State.Changes <- changes
                  use client = connect longTimeout [ full.Endpoint; site.Endpoint ]
                  let! receivedKeys, error = watchKeys client watchAllKeys 5
                  Expect.equal (receivedKeys, error) ([ "a"; "b"; "c"; "d"; "e" ], None) "every event once"
              })

          taskCase "continues after revisions without events, which may have been compacted by then" (fun () ->
              task {
                  use! first = start ()
                  use! second = start ()
                  first.State.Changes <- List.truncate 3 changes
                  first.State.EndOfWatch <- WatchEnd(Code = int StatusCode.Unavailable, Reason = "the node is stopping")
                  second.State.Changes <- changes
                  use client = connect longTimeout [ first.Endpoint; second.Endpoint ]
                  let! _ = watchKeys client watchAllKeys 5
                  Expect.contains second.State.Calls "Watch 4 0 7" "not after the last event"
              })

          taskCase "that starts in the future does not make the session wait for it" (fun () ->
              task {
                  use! site = start ()
                  let session = Session.Begin()
                  use client = new RegattaClient(ClientOptions(Endpoints = (ClientOptions.Of site.Endpoint).Endpoints, Session = session))

                  let messages =
                      client.Kv
                          .WatchAsync(CreateWatch(watchAllKeys, StartRevision = 100UL, Progress = true), noCancellation)
                          .GetAsyncEnumerator()

                  let! _ = messages.MoveNextAsync()
                  Expect.equal (messages.Current.Header.Revision, session.Token) (99UL, "") "the table does not have that revision"
                  do! messages.DisposeAsync()
              })

          taskCase "continues at the only node, however often it breaks" (fun () ->
              task {
                  use! site = start ()
                  site.State.Changes <- changes
                  failOnceBefore "c" site
                  use client = connect longTimeout [ site.Endpoint ]
                  let! receivedKeys, error = watchKeys client watchAllKeys 5
                  Expect.equal (receivedKeys, error) ([ "a"; "b"; "c"; "d"; "e" ], None) "every event once"
              })

          taskCase "without a start revision keeps its start when it is created again" (fun () ->
              task {
                  use! site = start ()
                  site.State.Changes <- List.truncate 3 changes
                  use client = connect longTimeout [ site.Endpoint ]
                  let request = watchAllKeys.Clone()
                  request.StartRevision <- 0UL
                  site.State.EndOfWatch <- WatchEnd(Code = int StatusCode.Unavailable, Reason = "the state was replaced")
                  let watching = watchKeys client request 1

                  // It has begun at revision 4 when it is asked for again.
                  while site.State.Calls |> Seq.contains "Watch 4 0 7" |> not do
                      do! Task.Delay(TimeSpan.FromMilliseconds 5.0, TimeProvider.System)

                  site.State.Changes <- changes
                  let! receivedKeys, _ = watching
                  Expect.equal receivedKeys [ "e" ] "nothing of before"
              })

          taskCase "ends with the node's reason when it is refused" (fun () ->
              task {
                  use! site = start ()
                  site.State.Changes <- changes
                  site.State.EndOfWatch <- WatchEnd(Code = int StatusCode.OutOfRange, Reason = "were compacted", OldestRevision = 9UL)
                  use client = connect longTimeout [ site.Endpoint ]
                  let! receivedKeys, error = watchKeys client watchAllKeys 6
                  Expect.hasLength receivedKeys 5 "what came before"
                  let error = Option.get error
                  Expect.equal (error.Status, error.Message) (StatusCode.OutOfRange, "were compacted") "the reason"
              })

          taskCase "fails when no node has ever answered" (fun () ->
              task {
                  use refusingEndpoint = new RefusingEndpoint()
                  use other = new RefusingEndpoint()
                  use client = connect longTimeout [ refusingEndpoint.Endpoint; other.Endpoint ]
                  let! _, error = watchKeys client watchAllKeys 1
                  Expect.equal (error |> Option.map _.Kind) (Some FailureKind.Unreachable) "why"
              }) ]

/// Standard output that tells when it has so many lines.
type private LineCountingOutput(count: int) =
    inherit MemoryStream()
    let reached = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)
    member _.Reached = reached.Task

    override this.WriteAsync(buffer: ReadOnlyMemory<byte>, _: CancellationToken) =
        base.Write buffer.Span
        if (this.ToArray() |> Seq.filter ((=) 10uy) |> Seq.length) >= count then reached.TrySetResult() |> ignore
        ValueTask.CompletedTask

let private runWatch (site: Site) count (arguments: string list) =
    task {
        use output = new LineCountingOutput(count)
        use errors = new StringWriter()
        use interrupt = new CancellationTokenSource()
        let setup = { Run.defaultSetup with Environment = [ "REGATTA_ENDPOINTS", site.Endpoint ] }
        let running = CommandLine.RunAsync(Array.ofList arguments, Run.context setup output errors, interrupt.Token)
        let! _ = Task.WhenAny(running :> Task, output.Reached).WaitAsync timeout
        do! interrupt.CancelAsync()
        let! code = running
        Expect.equal (code, errors.ToString()) (ExitCode.Ok, "") "Ctrl-C is how a watch ends"
        return Bytes.toText (output.ToArray())
    }

let private notKept =
    taskCase "kv watch --prev-kv marks previous values that were compacted" (fun () ->
        task {
            use! site = start ()
            let deletedPair = KeyValue(Key = bytes "a", ModRevision = 7L)
            let currentPair = KeyValue(Key = bytes "a", Value = bytes "new", ModRevision = 1L, CreateRevision = 1L, Version = 2L)
            site.State.Changes <- [ [ WatchEvent(Kv = currentPair, PrevKv = deletedPair) ] ]
            let! line = runWatch site 1 [ "kv"; "watch"; "a"; "--from-revision"; "1"; "--prev-kv" ]
            Expect.equal line (CommandOutput.lines [ "1\tPUT\ta\tnew\t(not kept)" ]) "a line"
            let! json = runWatch site 1 [ "kv"; "watch"; "a"; "--from-revision"; "1"; "--prev-kv"; "-o"; "jsonl" ]
            Expect.stringContains json "\"prev_kv\":{\"key\":\"a\",\"create_revision\":0,\"mod_revision\":7,\"version\":0}," "no value"
        })

let private command =
    testList
        "kv watch"
        [ taskCase "prints every change as a line, from a revision on, until Ctrl-C" (fun () ->
              withTempDirectory (fun directory ->
                  task {
                      let! node = dev directory

                      for arguments in [ [ "put"; "a/1"; "one" ]; [ "put"; "b"; "other" ]; [ "put"; "a/1"; "t\two" ]; [ "del"; "a/1" ] ] do
                          let! _ = Run.at node.Site ([ "kv" ] @ arguments)
                          ()

                      let! simple = runWatch node.Site 3 [ "kv"; "watch"; "--prefix"; "a/"; "--from-revision"; "1" ]
                      Expect.equal simple (CommandOutput.lines [ "1\tPUT\ta/1\tone"; "3\tPUT\ta/1\tt\\two"; "4\tDELETE\ta/1" ]) "lines"
                      let! jsonl = runWatch node.Site 4 [ "kv"; "watch"; "--all"; "--from-revision"; "1"; "-o"; "jsonl" ]

                      Expect.stringStarts
                          jsonl
                          "{\"revision\":1,\"type\":\"put\",\"kv\":{\"key\":\"a/1\",\"value\":\"one\",\"create_revision\":1,\"mod_revision\":1,\"version\":1},\"time\":"
                          "an object each"

                      Expect.stringContains jsonl "\n{\"revision\":4,\"type\":\"delete\",\"kv\":{\"key\":\"a/1\"},\"time\":" "a delete"
                      let! previous = runWatch node.Site 3 [ "kv"; "watch"; "a/1"; "--from-revision"; "1"; "--prev-kv" ]

                      Expect.equal
                          previous
                          (CommandOutput.lines [ "1\tPUT\ta/1\tone"; "3\tPUT\ta/1\tt\\two\tone"; "4\tDELETE\ta/1\t\tt\\two" ])
                          "with what was replaced"

                      let! previous = runWatch node.Site 2 [ "kv"; "watch"; "a/1"; "--from-revision"; "3"; "--prev-kv"; "-o"; "jsonl" ]

                      Expect.stringContains
                          previous
                          "\"prev_kv\":{\"key\":\"a/1\",\"value\":\"one\",\"create_revision\":1,\"mod_revision\":1,\"version\":1},"
                          "as an object"

                      let! json = Run.at node.Site [ "kv"; "watch"; "a"; "-o"; "json" ]
                      Expect.equal json.Code ExitCode.Usage "no document"
                      let! _ = node.Stop()
                      ()
                  })) ]

let all = testList "watching" [ client; command; notKept ]
