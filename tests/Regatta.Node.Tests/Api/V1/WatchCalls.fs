/// The statuses of refused and ended watches.
module Regatta.Node.Tests.WatchCalls

open System
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Node.Tests.CallRow

/// A watch that ends is as good as a call that fails so.
let private watch (change: CreateWatch -> unit) (node: RunningNode) =
    task {
        use stream = new Watching(node.Clients.Kv)
        let request = Watching.ofKey 1L "t" "a" 1UL
        change request
        do! stream.Create request
        let mutable isOver = false

        while not isOver do
            let! message = stream.Next()

            match message.End with
            | null -> isOver <- message.Events.Count > 0
            | ended -> raise (RpcException(Status(enum<StatusCode> ended.Code, ended.Reason)))
    }
    :> Task

/// Names a newer incarnation of the table than this node has.
let private watchLater (node: RunningNode) =
    let incarnation = (node.Served.Snapshot.Find "t" |> nonNull).Incarnation

    let later (request: CreateWatch) =
        request.HistoryId <- ByteString.CopyFrom(incarnation.History.ToByteArray(bigEndian = true))
        request.Incarnation <- uint64 incarnation.Number + 1UL

    watch later node

let private send (requests: WatchRequest list) (node: RunningNode) =
    task {
        use stream = new Watching(node.Clients.Kv)

        for request in requests do
            do! stream.Send request

        while true do
            let! message = stream.Next()

            match message.End with
            | null -> ()
            | ended -> raise (RpcException(Status(enum<StatusCode> ended.Code, ended.Reason)))
    }
    :> Task

let rows: Row list =
    [ row "Watch" Plain "from a revision that the changelog holds" StatusCode.OK "" (watch ignore)
      row
          "Watch"
          Plain
          "an empty message"
          invalid
          "each message on a watch stream must set one of these fields: 'create', 'cancel' or 'progress'"
          (send [ WatchRequest() ])
      row "Watch" Plain "`watch_id` is less than 1" invalid "watch_id must be 1 or more" (watch (fun request -> request.WatchId <- 0L))
      row
          "Watch"
          Plain
          "`start_revision` is above 2^63-1"
          invalid
          "start_revision must be at most 2^63-1"
          (watch (fun request -> request.StartRevision <- UInt64.MaxValue))
      row
          "Watch"
          Plain
          "`skip_events` without `start_revision`"
          invalid
          "skip_events must be at most 2^31-1, and needs start_revision"
          (watch (fun request ->
              request.StartRevision <- 0UL
              request.SkipEvents <- 1UL))
      row
          "Watch"
          Plain
          "`history_id` has neither 0 nor 16 bytes, or `incarnation` comes without it"
          invalid
          "history_id must have 16 bytes and come with incarnation, or both must be empty"
          (watch (fun request -> request.HistoryId <- ByteString.CopyFromUtf8 "short"))
      row
          "Watch"
          Plain
          "`chain_hash` has neither 0 nor 16 bytes"
          invalid
          "chain_hash must have 16 bytes, or none"
          (watch (fun request -> request.ChainHash <- ByteString.CopyFromUtf8 "short"))
      row
          "Watch"
          Plain
          "`chain_hash` is not that of the revision before `start_revision`"
          StatusCode.FailedPrecondition
          "the watch cannot continue: the events that you received earlier do not match this table's history; read the table again, then watch from that read's revision + 1"
          (fun node ->
              task {
                  let! revision = node.Put("t", "a", "once more")

                  let ofAnother (request: CreateWatch) =
                      request.StartRevision <- revision
                      request.ChainHash <- Bytes.ofLength 16

                  do! watch ofAnother node
              })
      row "Watch" Plain "`table` is empty" invalid "table must be set" (watch (fun request -> request.Table <- ByteString.Empty))
      row "Watch" Plain "`key` is empty" invalid "key must be set" (watch (fun request -> request.Key <- ByteString.Empty))
      row "Watch" Plain "the key has 1,025 bytes" tooLong (keyTooLong "key") (watch (fun request -> request.Key <- longKey))
      row "Watch" Plain "`range_end` has 1,025 bytes" tooLong (keyTooLong "range_end") (watch (fun request -> request.RangeEnd <- longKey))
      row
          "Watch"
          Plain
          "a watch with this id is open on the stream"
          StatusCode.AlreadyExists
          "watch 1 already exists on this stream; use another id, or cancel that watch first"
          (send [ WatchRequest(Create = Watching.ofKey 1L "t" "a" 1UL); WatchRequest(Create = Watching.ofKey 1L "t" "a" 1UL) ])
      row
          "Watch"
          Plain
          "cancel or progress for a watch that does not exist"
          StatusCode.NotFound
          "there is no watch with id 5 on this stream; it has already ended, or was never created"
          (send [ WatchRequest(Cancel = 5L) ])
      row
          "Watch"
          Plain
          "cancelled by the client"
          StatusCode.Cancelled
          "the client has cancelled the watch"
          (send [ WatchRequest(Create = Watching.ofKey 1L "t" "a" 1UL); WatchRequest(Cancel = 1L) ])
      row
          "Watch"
          Plain
          "the table does not exist, or was deleted"
          StatusCode.NotFound
          "table not found"
          (watch (fun request -> request.Table <- Bytes.text "none"))
      row
          "Watch"
          Plain
          "the table is not the one that the client has watched"
          StatusCode.FailedPrecondition
          "the watch cannot continue: it began on table id ..., but on this node the table of that name has id .... The original table was deleted, was lost in a recovery, or belongs to another deployment; read the table again, then watch from that read's revision + 1"
          (watch (fun request ->
              request.HistoryId <- ByteString.CopyFrom(Guid.NewGuid().ToByteArray())
              request.Incarnation <- 1UL))
      row
          "Watch"
          Plain
          "the client has watched a newer table of that name than this node knows"
          StatusCode.Unavailable
          "cannot start the watch: it is for a newer incarnation of the table (id ...), which has not reached this node yet; try again"
          watchLater
      row
          "Watch"
          ShortChangelog
          "the next revision was compacted; `oldest_revision` is the oldest one left"
          StatusCode.OutOfRange
          "the watch cannot continue: the changes up to revision ... were compacted; read the table again, then watch from that read's revision + 1"
          (watch ignore)
      row
          "Watch"
          SmallLimits
          "`limits.max-watches` watches are open on the node"
          StatusCode.ResourceExhausted
          "1 watches are open on this node, which is the limit; cancel some, or use another node"
          (fun node ->
              task {
                  use other = new Watching(node.Clients.Kv)
                  do! other.Create(Watching.ofKey 1L "t" "none" 1UL)
                  let! _ = other.Next()
                  do! watch ignore node
              })
      damaged "Watch" (watch ignore)
      failed "Watch" (watch ignore) ]
