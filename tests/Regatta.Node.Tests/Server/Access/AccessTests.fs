/// Who may do what: every call with every right, rules, tokens, and what a revoked right ends.
module Regatta.Node.Tests.AccessTests

open System
open System.IO
open System.Text.Json
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Google.Protobuf.Reflection
open Grpc.Core
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Server.Access
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Testing

let private rule identity tables rights =
    AccessRule(
        Who = identity,
        Tables = tables,
        Read = List.contains "read" rights,
        Write = List.contains "write" rights,
        Admin = List.contains "admin" rights
    )

let private access (node: RunningNode) = Access.AccessClient node.Clients.Invoker

let private bearerHeaders token =
    let headers = Grpc.Core.Metadata()
    headers.Add("authorization", $"Bearer {token}")
    headers

/// The metadata of an identity with a new token, created while there are no rules or by an administrator.
let private createIdentity (node: RunningNode) headers identity =
    task {
        let! reply = (access node).CreateTokenAsync(CreateTokenRequest(Who = identity), headers = headers)
        return bearerHeaders reply.Token
    }

/// A node with the identities root, reader, writer and nobody, and rules for table t.
let private withRules (body: RunningNode -> Map<string, Metadata> -> Task<unit>) =
    Nodes.using [ "tables.names", "t"; "etcd.listen", "0=t" ] (fun node ->
        task {
            let! root = createIdentity node (Metadata()) "root"
            let! _ = (access node).GrantAsync(rule "root" "*" [ "admin" ], root)
            let mutable headers = Map [ "unknown", Metadata(); "root", root ]

            for identity in [ "reader"; "writer"; "nobody" ] do
                let! identified = createIdentity node root identity
                headers <- headers.Add(identity, identified)

            let grant identity tables rights = task { return! (access node).GrantAsync(rule identity tables rights, headers["root"]) }
            let! _ = grant "reader" "t" [ "read" ]
            let! _ = grant "writer" "t" [ "write" ]
            do! body node headers
        })

/// The least that a call needs: "" is open to everybody, and "identity" needs no right.
let private requiredRights =
    Map
        [ "KV.Range", "read"
          "KV.IterateRange", "read"
          "KV.Put", "write"
          "KV.DeleteRange", "write"
          "KV.Txn", "write"
          "KV.Watch", "read"
          "Cluster.MemberList", "identity"
          "Cluster.Status", "read everything"
          "Tables.Create", "admin"
          "Tables.Delete", "admin"
          "Tables.List", "identity"
          "Site.MoveLeader", "admin"
          "Site.TableHash", "read"
          "Site.Following", "identity"
          "Site.Adopt", "admin"
          "Site.Promote", "admin"
          "Site.PlanPromotion", "admin"
          "Site.Witnesses", "admin"
          "Site.ChangeNode", "admin"
          "Site.Nodes", "identity"
          "Site.Surplus", "read"
          "Site.Sites", "identity"
          "Site.Health", "identity"
          "Site.HotKeys", "read everything"
          "Site.RevisionSites", "read"
          "Site.RecentMetrics", "identity"
          "Site.Timeline", "read everything"
          "Backup.Copy", "read"
          "Backup.Restore", "admin"
          "Backup.Replace", "admin"
          "Backup.Freeze", "admin"
          "Backup.CopyCatalogue", "read everything"
          "Backup.RestoreAccess", "admin"
          "Maintenance.Backup", "read"
          "Maintenance.Restore", "admin"
          "Maintenance.Reset", ""
          "History.Compare", "read"
          "History.Revert", "read and write"
          "History.Key", "read"
          "History.Log", "read"
          "History.Purge", "admin"
          "Import.Status", "admin"
          "Import.Load", "admin"
          "Import.Apply", "admin"
          "Import.Finish", "admin"
          "Quotas.SetSize", "admin"
          "Quotas.SetRate", "admin"
          "Quotas.List", "identity"
          "Releases.Init", "admin"
          "Releases.Remove", "admin"
          "Releases.Start", "release"
          "Releases.Rollback", "release"
          "Releases.Approve", "release"
          "Releases.Promote", "release"
          "Releases.Pause", "release"
          "Releases.Resume", "release"
          "Releases.Abort", "release"
          "Releases.Hotfix", "hotfix"
          "Releases.Diff", "read"
          "Releases.Status", "read"
          "Releases.Acknowledge", "read"
          "Leases.Grant", "write"
          "Leases.Renew", "write"
          "Leases.Revoke", "write"
          "Leases.Get", "read"
          "Leases.List", "read"
          "Leases.Lock", "read and write"
          "Access.Grant", "admin"
          "Access.Revoke", "admin"
          "Access.List", "admin"
          "Access.GetSignIn", ""
          "Access.RenewStream", "identity"
          "Access.CreateToken", "admin"
          "Access.DeleteTokens", "admin"
          "Access.RevokeKey", "admin"
          "Access.SetPlacement", "admin"
          "Access.UnsetPlacement", "admin"
          "Access.ListPlacements", "admin"
          "Access.ForgetSite", "admin"
          "Access.Invite", "admin"
          "Access.AdmitSites", "admin"
          "Health.Check", ""
          "Health.Watch", ""
          "Health.List", ""
          "ServerReflection.ServerReflectionInfo", "" ]

/// The same for the port of etcd's clients.
let private requiredEtcdRights =
    Map
        [ "KV.Range", "read"
          "KV.Put", "write"
          "KV.DeleteRange", "write"
          "KV.Txn", "write"
          "KV.RangeStream", "read"
          "KV.Compact", "admin"
          "Watch.Watch", "read"
          "Lease.LeaseGrant", "write"
          "Lease.LeaseRevoke", "write"
          "Lease.LeaseKeepAlive", "write"
          "Lease.LeaseTimeToLive", "read"
          "Lease.LeaseLeases", "read"
          "Lock.Lock", "read and write"
          "Lock.Unlock", "write"
          "Election.Campaign", "read and write"
          "Election.Proclaim", "read and write"
          "Election.Leader", "read"
          "Election.Observe", "read"
          "Election.Resign", "read and write"
          "Cluster.MemberList", "identity"
          "Maintenance.Status", "identity"
          "Maintenance.Alarm", "identity"
          "Maintenance.Defragment", "admin"
          "Maintenance.Hash", "read"
          "Maintenance.HashKV", "read"
          "Maintenance.Snapshot", "read"
          "Maintenance.MoveLeader", "admin"
          "Auth.AuthStatus", ""
          "Auth.Authenticate", "" ]

let private etcdServices =
    [ for file in
          [ Regatta.Protocol.Etcd.KV.Descriptor.File
            Regatta.Protocol.Etcd.Lock.Descriptor.File
            Regatta.Protocol.Etcd.Election.Descriptor.File ] do
          yield! file.Services ]

let private services =
    [ KV.Descriptor
      Cluster.Descriptor
      Tables.Descriptor
      Site.Descriptor
      Access.Descriptor
      Backup.Descriptor
      Regatta.Protocol.Maintenance.Maintenance.Descriptor
      History.Descriptor
      Import.Descriptor
      Quotas.Descriptor
      Releases.Descriptor
      Leases.Descriptor
      Grpc.Health.V1.Health.Descriptor
      Grpc.Reflection.V1.ServerReflection.Descriptor ]

/// A request that only lacks the right: it names table t and key a wherever it can.
let private request (message: MessageDescriptor) : IMessage =
    let filled = message.Parser.ParseFrom(Array.empty<byte>)

    for field in message.Fields.InDeclarationOrder() do
        match field.FieldType, field.Name with
        | FieldType.Bytes, "table" -> field.Accessor.SetValue(filled, Bytes.text "t")
        | FieldType.Int64, "ttl_seconds" when message.Name = "GrantLeaseRequest" -> field.Accessor.SetValue(filled, 60L)
        | FieldType.Int64, "lease" when message.Name = "LockRequest" -> field.Accessor.SetValue(filled, 1L)
        | FieldType.UInt64, "leader_index" -> field.Accessor.SetValue(filled, 1UL)
        | FieldType.Bytes, ("fetch" | "history_id") -> field.Accessor.SetValue(filled, Bytes.ofLength 16)
        | FieldType.Message, "leader" -> field.Accessor.SetValue(filled, Regatta.Protocol.Etcd.LeaderKey(Key = Bytes.text "a"))
        | FieldType.Message, "create_request" ->
            field.Accessor.SetValue(filled, Regatta.Protocol.Etcd.WatchCreateRequest(Key = Bytes.text "a"))
        | FieldType.Message, "success" when message.File.Package = "etcdserverpb" ->
            (filled :?> Regatta.Protocol.Etcd.TxnRequest)
                .Success.Add(Regatta.Protocol.Etcd.RequestOp(RequestPut = Regatta.Protocol.Etcd.PutRequest(Key = Bytes.text "a")))
        | FieldType.Bytes, ("key" | "name") -> field.Accessor.SetValue(filled, Bytes.text "a")
        | FieldType.String, ("name" | "who") when message.Name <> "HealthCheckRequest" -> field.Accessor.SetValue(filled, "t")
        | FieldType.String, ("tables" | "table") when not field.IsRepeated -> field.Accessor.SetValue(filled, "t")
        | FieldType.String, "tables" when message.Name = "FreezeRequest" -> (filled :?> FreezeRequest).Tables.Add "t"
        | FieldType.Message, "create" ->
            field.Accessor.SetValue(filled, CreateWatch(WatchId = 1L, Table = Bytes.text "t", Key = Bytes.text "a"))
        | FieldType.Message, "table" when message.Name = "ReplaceRequest" -> field.Accessor.SetValue(filled, ReplaceTable(Name = "t"))
        | FieldType.Message, "table" -> field.Accessor.SetValue(filled, RestoreTable(Name = "t"))
        | FieldType.Message, "info" -> field.Accessor.SetValue(filled, Regatta.Protocol.Maintenance.RestoreInfo(Table = Bytes.text "t"))
        | FieldType.Message, "success" ->
            (filled :?> TxnRequest)
                .Success.Add(Regatta.Protocol.Mvcc.RequestOp(RequestPut = Regatta.Protocol.Mvcc.RequestOp.Types.Put(Key = Bytes.text "a")))
        | _ -> ()

    filled

let private bytes = Marshallers.Create<byte array>(id, id)

/// The status of a call's first answer.
let statusOf (port: CallInvoker) (method: MethodDescriptor) (headers: Metadata) =
    task {
        use cancellation = new CancellationTokenSource()
        let options = CallOptions(headers, cancellationToken = cancellation.Token)
        let body = (request method.InputType).ToByteArray()
        let raw kind = Method<byte array, byte array>(kind, method.Service.FullName, method.Name, bytes, bytes)

        let! status =
            Status.ofCall (
                task {
                    if method.IsClientStreaming then
                        use call = port.AsyncDuplexStreamingCall(raw MethodType.DuplexStreaming, null, options)
                        do! call.RequestStream.WriteAsync body
                        if not method.IsServerStreaming then do! call.RequestStream.CompleteAsync()
                        let! _ = call.ResponseStream.MoveNext CancellationToken.None

                        // A refused watch ends alone: its stream goes on.
                        if method.FullName = "etcdserverpb.Watch.Watch" then
                            // etcd has no code for it, only a text.
                            match Regatta.Protocol.Etcd.WatchResponse.Parser.ParseFrom(call.ResponseStream.Current).CancelReason with
                            | "" -> ()
                            | reason when reason.Contains "user name is empty" ->
                                raise (RpcException(Status(StatusCode.Unauthenticated, reason)))
                            | reason -> raise (RpcException(Status(StatusCode.PermissionDenied, reason)))
                        elif method.Name = "Watch" then
                            match WatchResponse.Parser.ParseFrom(call.ResponseStream.Current).End with
                            | null -> ()
                            | refused -> raise (RpcException(Status(enum<StatusCode> refused.Code, refused.Reason)))
                    elif method.IsServerStreaming then
                        use call = port.AsyncServerStreamingCall(raw MethodType.ServerStreaming, null, options, body)
                        let! _ = call.ResponseStream.MoveNext CancellationToken.None
                        ()
                    else
                        use call = port.AsyncUnaryCall(raw MethodType.Unary, null, options, body)
                        let! _ = call.ResponseAsync
                        ()
                }
            )

        cancellation.Cancel()
        return status
    }

/// etcd's code for it is INVALID_ARGUMENT.
let private isAnonymous (status: Grpc.Core.Status) =
    status.StatusCode = StatusCode.Unauthenticated || status.Detail = "etcdserver: user name is empty"

let private isForbidden (status: Grpc.Core.Status) = status.StatusCode = StatusCode.PermissionDenied || isAnonymous status

let private rights =
    Nodes.test "every call is open to exactly those who have the right that it needs" (fun () ->
        withRules (fun node headers ->
            task {
                let mutable wrong = []

                // Election.Observe answers when there is a leader.
                let! _ = node.Clients.Kv.PutAsync(PutRequest(Table = Bytes.text "t", Key = Bytes.text "a/1"), headers["root"])

                let ports =
                    [ for service in services -> node.Clients.Invoker, requiredRights, service
                      for service in etcdServices -> node.Clients.Etcd, requiredEtcdRights, service ]

                // Administrators come last, because they change things.
                for identity, granted in [ "unknown", []; "nobody", []; "reader", [ "read" ]; "writer", [ "write" ] ] do
                    for port, required, service in ports do
                        for method in service.Methods do
                            let name = $"{service.Name}.{method.Name}"
                            let needed = Expect.wantSome (required.TryFind name) $"{name} is missing in this table"
                            let! status = statusOf port method headers[identity]

                            let isAllowed = needed = "" || (needed = "identity" && identity <> "unknown") || List.contains needed granted

                            if isForbidden status = isAllowed then
                                wrong <- $"{name} by {identity}: {status.StatusCode} {status.Detail}" :: wrong

                            if isForbidden status && (identity = "unknown") <> isAnonymous status then
                                wrong <- $"{name} by {identity}: {status.StatusCode}" :: wrong

                Expect.equal wrong [] "calls with another result"
            }))

let private administrators =
    Nodes.test "an administrator of all tables may make every call" (fun () ->
        withRules (fun node headers ->
            task {
                for service in services do
                    for method in service.Methods do
                        // It would end the others' rights.
                        if method.Name <> "DeleteTokens" then
                            let! status = statusOf node.Clients.Invoker method headers["root"]
                            Expect.isFalse (isForbidden status) $"{service.Name}.{method.Name}: {status.Detail}"
            }))

let private etcdMaintenance =
    Nodes.test "only an administrator may disarm etcd's alarms or defragment, and AuthStatus hides the revision" (fun () ->
        withRules (fun node headers ->
            task {
                let maintenance = Regatta.Protocol.Etcd.Maintenance.MaintenanceClient node.Clients.Etcd
                let disarm = Regatta.Protocol.Etcd.AlarmRequest(Action = Regatta.Protocol.Etcd.AlarmRequest.Types.AlarmAction.Deactivate)
                let! refused = Status.ofCall (maintenance.AlarmAsync(disarm, headers["writer"]).ResponseAsync)
                Expect.equal refused.Detail "etcdserver: permission denied" "a writer"
                let! _ = maintenance.AlarmAsync(disarm, headers["root"])
                let! _ = maintenance.DefragmentAsync(Regatta.Protocol.Etcd.DefragmentRequest(), headers["root"])
                let auth = Regatta.Protocol.Etcd.Auth.AuthClient node.Clients.Etcd

                for identity, revision in [ "nobody", 1L; "unknown", 0L ] do
                    let! status = auth.AuthStatusAsync(Regatta.Protocol.Etcd.AuthStatusRequest(), headers[identity])
                    Expect.equal (status.Enabled, status.Header.Revision) (true, revision) identity
            }))

let private lockOut =
    Nodes.test "who changes the rules can change them afterwards, too" (fun () ->
        Nodes.using [] (fun node ->
            task {
                let isRefused (call: AsyncUnaryCall<AccessChanged>) =
                    task {
                        let! status = Status.ofCall call.ResponseAsync
                        Expect.equal status.StatusCode StatusCode.FailedPrecondition status.Detail
                    }

                let! root = createIdentity node (Metadata()) "root"
                do! isRefused ((access node).GrantAsync(rule "bob" "t" [ "read" ], root))
                do! isRefused ((access node).GrantAsync(rule "rot" "*" [ "admin" ], root))
                do! isRefused ((access node).GrantAsync(rule "root" "*" [ "admin" ]))
                let! _ = (access node).GrantAsync(rule "root" "*" [ "admin" ], root)
                do! isRefused ((access node).RevokeAsync(rule "root" "*" [], root))
                let! _ = (access node).GrantAsync(rule "*" "*" [ "admin" ], root)
                let! _ = (access node).RevokeAsync(rule "root" "*" [], root)
                let! rules = (access node).ListAsync(ListAccessRequest())
                Expect.hasLength rules.Rules 1 "everybody may see the rules again"
            }))

let private tokens =
    Nodes.test "the first rule ends all tokens but the one that it was made with, and so does their deletion" (fun () ->
        Nodes.using [] (fun node ->
            task {
                let isKnown headers =
                    task {
                        let! status = Status.ofCall ((access node).ListAsync(ListAccessRequest(), headers = headers).ResponseAsync)
                        return status.StatusCode <> StatusCode.Unauthenticated
                    }

                let! early = createIdentity node (Metadata()) "root"
                let! previous = createIdentity node (Metadata()) "root"
                let! _ = (access node).GrantAsync(rule "root" "*" [ "admin" ], previous)
                let! isEarlyKnown = isKnown early
                Expect.isFalse isEarlyKnown "anybody may have created it"
                let! present = createIdentity node previous "root"
                let! _ = (access node).DeleteTokensAsync(DeleteTokensRequest(Who = "root"), present)
                let! isFormerKnown = isKnown previous
                let! isPresentKnown = isKnown present
                Expect.equal (isFormerKnown, isPresentKnown) (false, true) "the former one and the one in use"
            }))

let private sites =
    Nodes.test "a call of a follower site that names no client is judged as one of a stranger" (fun () ->
        withRules (fun node _ ->
            task {
                let put = PutRequest(Table = Bytes.text "t", Key = Bytes.text "a", Value = Bytes.text "1")
                let! status = Status.ofCall (node.Clients.ReplicationKv.PutAsync(put).ResponseAsync)
                Expect.equal status.StatusCode StatusCode.Unauthenticated status.Detail
            }))

let private forwarded =
    Nodes.test "a write at a follower site is decided by the rights of its client" (fun () ->
        withRules (fun leader headers ->
            task {
                use followerDir = new TempDirectory()
                use relay = new Relay()
                relay.ForwardTo(Followers.portOf leader)
                use! follower = Followers.start followerDir.Path relay.Address []
                let put = PutRequest(Table = Bytes.text "t", Key = Bytes.text "a", Value = Bytes.text "1")
                let write identity = Status.ofCall (follower.Clients.Kv.PutAsync(put, headers = headers[identity]).ResponseAsync)

                // Until the rules have arrived.
                do!
                    Followers.until (fun () ->
                        task {
                            let! status = write "writer"
                            return if status.StatusCode = StatusCode.OK then Some() else None
                        })

                let! status = write "reader"
                Expect.equal status.StatusCode StatusCode.PermissionDenied status.Detail
            }))

let private watches =
    Nodes.test "a watch ends when its client loses the right, and other watches go on" (fun () ->
        withRules (fun node headers ->
            task {
                let! _ =
                    node.Clients.Kv.PutAsync(
                        PutRequest(Table = Bytes.text "t", Key = Bytes.text "b", Value = Bytes.text "1"),
                        headers["root"]
                    )

                let prefixed = rule "nobody" "t" [ "read" ]
                prefixed.Prefix <- Bytes.text "a"
                let! _ = (access node).GrantAsync(prefixed, headers["root"])

                let watch (identity: string) =
                    task {
                        let call = node.Clients.Kv.Watch(headers = headers[identity])

                        do!
                            call.RequestStream.WriteAsync(
                                WatchRequest(Create = CreateWatch(WatchId = 1L, Table = Bytes.text "t", Key = Bytes.text "a"))
                            )

                        let! _ = call.ResponseStream.MoveNext CancellationToken.None
                        Expect.isTrue call.ResponseStream.Current.Created $"{identity} may watch"

                        Expect.equal
                            call.ResponseStream.Current.ChainHash.IsEmpty
                            (identity = "nobody")
                            "the hash of the whole table is for those who may read all of it"

                        return call
                    }

                use! readers = watch "reader"
                use! roots = watch "root"
                use! _ = watch "nobody"
                let! _ = (access node).RevokeAsync(rule "reader" "t" [], headers["root"])
                let! _ = readers.ResponseStream.MoveNext CancellationToken.None
                let ended = readers.ResponseStream.Current.End
                Expect.isNotNull ended "the watch has ended"
                Expect.equal (enum<StatusCode> ended.Code) StatusCode.PermissionDenied ended.Reason

                let! _ =
                    node.Clients.Kv.PutAsync(
                        PutRequest(Table = Bytes.text "t", Key = Bytes.text "a", Value = Bytes.text "1"),
                        headers["root"]
                    )

                let! _ = roots.ResponseStream.MoveNext CancellationToken.None
                Expect.equal roots.ResponseStream.Current.Events.Count 1 "the other one gets its event"
            }))

/// A rule with a prefix covers a range exactly if every key of the range begins so.
let private refusals =
    test "the audit log keeps ten refused calls a second, and counts the others" {
        use scratch = new TempDirectory()
        let path = Path.Combine(Directory.CreateDirectory(scratch.Path).FullName, "audit")

        let entry second reason =
            AuditEntry(
                DateTimeOffset.FromUnixTimeSeconds second,
                "1",
                "eve",
                "",
                "KV.Put",
                String('<', 1 <<< 20),
                "PermissionDenied",
                reason,
                null
            )

        task {
            use log = new AuditLog(path, includesWrites = false, logger = NullLogger<AuditLog>.Instance)

            for _ in 1..15 do
                log.AddRefused(entry 1L "one of many")

            log.AddRefused(entry 2L "the next")
        }
        |> _.GetAwaiter().GetResult()

        let lines = File.ReadAllLines path |> Array.map (fun line -> JsonDocument.Parse(line).RootElement)
        Expect.hasLength lines 11 "lines"
        Expect.equal (lines[10].GetProperty("omitted").GetInt32()) 5 "the others"
        Expect.isLessThan (FileInfo(path).Length) 40_000L "bytes, of names as long as a request"
    }

let private emptyTransaction =
    Nodes.test "an empty transaction needs the right to read, because it shows the revision" (fun () ->
        withRules (fun node headers ->
            task {
                let run identity =
                    KV
                        .KVClient(node.Clients.Invoker)
                        .TxnAsync(TxnRequest(Table = ByteString.CopyFromUtf8 "t"), headers[identity])
                        .ResponseAsync

                let! _ = run "reader"
                let! status = Status.ofCall (run "nobody")
                Expect.equal status.StatusCode StatusCode.PermissionDenied "without a right"
            }))

let tests =
    testList "access" [ emptyTransaction; rights; administrators; etcdMaintenance; lockOut; tokens; sites; forwarded; watches; refusals ]
