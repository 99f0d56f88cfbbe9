/// The calls of the follower sites.
module Regatta.Node.Tests.ReplicationCalls

open System
open System.Threading
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.Replication
open Regatta.RaftLog
open Regatta.Node.Tests.CallRow

/// Reads the stream to its end.
let private replicate (request: ReplicateRequest) (node: RunningNode) =
    task {
        use call = node.Clients.Log.Replicate request

        while! call.ResponseStream.MoveNext CancellationToken.None do
            ()
    }
    :> Task

let private snapshot (table: ByteString) (node: RunningNode) =
    task {
        use call = node.Clients.Snapshot.Stream(SnapshotRequest(Table = table))

        while! call.ResponseStream.MoveNext CancellationToken.None do
            ()
    }
    :> Task

let private get (node: RunningNode) = node.Clients.Metadata.GetAsync(MetadataRequest()).ResponseAsync :> Task

let private probe (table: ByteString) (node: RunningNode) =
    node.Clients.Metadata.ProbeAsync(ProbeRequest(Table = table)).ResponseAsync :> Task

let private refused what (request: ReplicateRequest) message = row "Replicate" Plain what invalid message (replicate request)

let private replications =
    [ row
          "Replicate"
          Plain
          "from any revision of the table, or the next one"
          StatusCode.OK
          ""
          (replicate (ReplicateRequest(Table = t, LeaderIndex = 1UL)))
      row
          "Replicate"
          Plain
          "the table does not exist"
          StatusCode.NotFound
          "table not found"
          (replicate (ReplicateRequest(Table = Bytes.text "none", LeaderIndex = 1UL)))
      refused "`table` is empty" (ReplicateRequest(LeaderIndex = 1UL)) "table must be set"
      refused "`leader_index` is 0" (ReplicateRequest(Table = t)) "invalid leaderIndex: leaderIndex must be greater than 0"
      refused
          "`leader_index` is above 2^63-1"
          (ReplicateRequest(Table = t, LeaderIndex = UInt64.MaxValue))
          "invalid leaderIndex: leaderIndex must be at most 9223372036854775807"
      refused
          "`history_id` does not have 16 bytes"
          (ReplicateRequest(Table = t, LeaderIndex = 1UL, HistoryId = Bytes.text "short"))
          "invalid history_id: must be empty or 16 bytes"
      refused
          "`incarnation` is above 2^63-1"
          (ReplicateRequest(Table = t, LeaderIndex = 1UL, HistoryId = Bytes.ofLength 16, Incarnation = UInt64.MaxValue))
          "invalid incarnation: must be at most 9223372036854775807"
      refused
          "`chain_hash` does not have 16 bytes"
          (ReplicateRequest(Table = t, LeaderIndex = 1UL, ChainHash = Bytes.text "short"))
          "invalid chain_hash: must be empty or 16 bytes"
      row
          "Replicate"
          (NodeSetup.Table(Refuses(GroupFailure.NoLeader, "node 1: the table has no leader")))
          "the table has no leader"
          StatusCode.Unavailable
          "node 1: the table has no leader..."
          (replicate (ReplicateRequest(Table = t, LeaderIndex = 1UL)))
      damaged "Replicate" (replicate (ReplicateRequest(Table = t, LeaderIndex = 1UL)))
      failed "Replicate" (replicate (ReplicateRequest(Table = t, LeaderIndex = 1UL))) ]

let private snapshots =
    [ row "Snapshot.Stream" Plain "any table" StatusCode.OK "" (snapshot t)
      row "Snapshot.Stream" Plain "`table` is empty" invalid "table must be set" (snapshot ByteString.Empty)
      row "Snapshot.Stream" Plain "the table does not exist" StatusCode.NotFound "table not found" (snapshot (Bytes.text "none"))
      row
          "Snapshot.Stream"
          SmallLimits
          "`replication.max-snapshots` calls are running on the node"
          StatusCode.ResourceExhausted
          "too many Snapshot.Stream calls are running on this node (the limit is 1); try again later"
          (fun node ->
              task {
                  use _ = node.Snapshots.Acquire()
                  do! snapshot t node
              }
              :> Task)
      row
          "Snapshot.Stream"
          (NodeSetup.Table(Refuses(GroupFailure.NoLeader, "node 1: the table has no leader")))
          "the table has no leader"
          StatusCode.Unavailable
          "node 1: the table has no leader..."
          (snapshot t)
      damaged "Snapshot.Stream" (snapshot t)
      failed "Snapshot.Stream" (snapshot t) ]

/// What the nodes of a site ask each other, as it is on the wire.
module private FileMessages =
    let openAt (revision: int64) = Array.concat [ [| 1uy |]; Array.zeroCreate 8; BitConverter.GetBytes revision; Array.zeroCreate 16 ]

    /// Sixteen bytes from the beginning of a file.
    let read (id: byte array) (file: int) =
        Array.concat [ [| 1uy |]; id; BitConverter.GetBytes file; BitConverter.GetBytes 0L; BitConverter.GetBytes 16 ]

    let close (id: byte array) = Array.append [| 1uy |] id

    /// The id of the opened snapshot, after the reply's format, hash and status.
    let idIn (reply: ByteString) = reply.ToByteArray()[10..25]

/// Requests files like a follower site, with the table's incarnation.
let private filesOf (node: RunningNode) (change: FilesRequest -> unit) =
    let incarnation = node.Served.Snapshot.Tables |> Seq.find (fun table -> table.Name = "t") |> _.Incarnation

    let request =
        FilesRequest(
            Table = t,
            HistoryId = ByteString.CopyFrom(incarnation.History.ToByteArray(bigEndian = true)),
            Incarnation = uint64 incarnation.Number,
            Fetch = Bytes.ofLength 16,
            Call = 24u,
            Request = ByteString.CopyFrom(FileMessages.openAt 0L)
        )

    change request
    node.Clients.Snapshot.FilesAsync(request).ResponseAsync

let private files change node = filesOf node change :> Task

/// Refused before anybody looks at the table.
let private anyFiles (node: RunningNode) =
    node.Clients.Snapshot.FilesAsync(FilesRequest(Table = t, HistoryId = Bytes.ofLength 16, Fetch = Bytes.ofLength 16)).ResponseAsync
    :> Task

let private setCall (call: uint32) (message: byte array) (request: FilesRequest) =
    request.Call <- call
    request.Request <- ByteString.CopyFrom message

let private fileCalls =
    let ok condition send = row "Snapshot.Files" Plain condition StatusCode.OK "" send
    let refused condition message change = row "Snapshot.Files" Plain condition invalid message (files change)
    let unknownId = Array.create 16 7uy

    [ ok "opens the table's files" (files ignore)
      refused "`table` is empty" "table must be set" (fun request -> request.Table <- ByteString.Empty)
      refused "`fetch` does not have 16 bytes" "invalid fetch: must be 16 bytes" (fun request -> request.Fetch <- Bytes.text "short")
      refused "`history_id` does not have 16 bytes" "invalid history_id: must be 16 bytes" (fun request ->
          request.HistoryId <- Bytes.text "short")
      refused "`history_id` and `incarnation` are empty" "invalid history_id: must be 16 bytes" (fun request ->
          request.HistoryId <- ByteString.Empty)
      refused "`incarnation` is above 2^63-1" "invalid incarnation: must be at most 9223372036854775807" (fun request ->
          request.Incarnation <- UInt64.MaxValue)
      row
          "Snapshot.Files"
          Plain
          "the table does not exist"
          StatusCode.NotFound
          "table not found"
          (files (fun request -> request.Table <- Bytes.text "none"))
      row
          "Snapshot.Files"
          Plain
          "the table has another incarnation"
          StatusCode.FailedPrecondition
          "cannot send a snapshot: incarnation .../7 of table '...' was requested, but the sending site has incarnation ...; it may have been recreated or restored"
          (files (fun request -> request.Incarnation <- 7UL))
      refused "`call` is not a call for files" "Call 5 is not a call for files." (setCall 5u [||])
      refused "`call` is unknown" "Call 255 is not a call for files." (setCall UInt32.MaxValue [||])
      refused "opens with an empty request" "A request to open a snapshot is malformed: ..." (setCall 24u [||])
      refused "opens with a garbled request" "A request to open a snapshot is malformed: ..." (setCall 24u [| 1uy; 255uy |])
      refused "reads with a garbled request" "A request to read from a snapshot is malformed: ..." (setCall 25u [| 9uy |])
      refused "closes with a garbled request" "A request to close a snapshot is malformed: ..." (setCall 26u [| 1uy |])
      row
          "Snapshot.Files"
          Plain
          "reads a file that the snapshot does not have"
          invalid
          "Snapshot ... has ... files; number 999 was asked for."
          (fun node ->
              task {
                  let! opened = filesOf node ignore
                  let! _ = filesOf node (setCall 25u (FileMessages.read (FileMessages.idIn opened.Reply) 999))
                  ()
              }
              :> Task)
      ok "reads from a snapshot that was closed; `reply` says so" (files (setCall 25u (FileMessages.read unknownId 0)))
      ok "closes a snapshot that was closed" (files (setCall 26u (FileMessages.close unknownId)))
      row
          "Snapshot.Files"
          Plain
          "opens a snapshot at a future revision; `reply` says so"
          StatusCode.OK
          ""
          (files (setCall 24u (FileMessages.openAt 1_000_000L)))
      row
          "Snapshot.Files"
          Dropped
          "the table has just been deleted"
          StatusCode.Unavailable
          "the table was closed while the call ran"
          (files ignore)
      damaged "Snapshot.Files" anyFiles
      failed "Snapshot.Files" anyFiles ]

let private metadata =
    [ row "Metadata.Get" Plain "the tables" StatusCode.OK "" get
      row
          "Metadata.Get"
          (NodeSetup.Catalogue(Refuses(GroupFailure.NoLeader, "node 1: the table has no leader")))
          "the catalogue has no leader"
          StatusCode.Unavailable
          "node 1: the table has no leader..."
          get
      failed "Metadata.Get" get
      row "Metadata.Probe" Plain "the table exists" StatusCode.OK "" (probe t)
      row "Metadata.Probe" Plain "the table does not exist" StatusCode.NotFound "table not found" (probe (Bytes.text "none"))
      row
          "Metadata.Probe"
          (NodeSetup.Table(Refuses(GroupFailure.NoLeader, "node 1: the table has no leader")))
          "the table has no leader"
          StatusCode.Unavailable
          "node 1: the table has no leader..."
          (probe t)
      row
          "Metadata.Probe"
          (NodeSetup.Table Hangs)
          "the deadline passed before the leadership was confirmed"
          StatusCode.DeadlineExceeded
          "the deadline passed: the node could not confirm in time that its data is current; try again, or use a serializable (local) read"
          (probe t)
      damaged "Metadata.Probe" (probe t)
      failed "Metadata.Probe" (probe t) ]

let rows: Row list = replications @ snapshots @ fileCalls @ metadata
