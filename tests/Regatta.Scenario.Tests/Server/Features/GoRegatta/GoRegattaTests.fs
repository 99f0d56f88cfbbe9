/// Sites with the real Go Regatta 0.5.2: each follows the other, the move of docs/how-to/go-regatta.md, and its backups.
module Regatta.Scenario.Tests.GoRegattaTests

open System
open System.Collections.Concurrent
open System.Diagnostics
open System.IO
open System.Security.Cryptography
open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.Mvcc
open Regatta.Protocol.Replication
open Regatta.Protocol.V1
open Regatta.Scenario.Tests.GoRegatta
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private shortLog = [ "--raft.snapshot-entries=200"; "--raft.compaction-overhead=100" ]

let private followerOptions (leader: string) =
    [ "--replication.leader-address"
      leader
      "--replication.poll-interval"
      "20ms"
      "--replication.reconcile-interval"
      "300ms" ]

let private put (port: CallInvoker) (table: string) (key: string) (value: ByteString) : Task =
    KV.KVClient(port).PutAsync(PutRequest(Table = bytes table, Key = bytes key, Value = value), withTestTimeout ()).ResponseAsync

/// All keys of a table, with the hashes of their values.
let private content (port: CallInvoker) (table: string) =
    task {
        let all = RangeRequest(Table = bytes table, Key = bytes "\000", RangeEnd = bytes "\000", Linearizable = true)
        // Otherwise a site that follows Go Regatta could pass on its answer.
        all.Consistency <- Consistency.Site
        let! pages = GoWire.readAll (KV.KVClient(port).IterateRange(all, withTestTimeout ()))
        let pairs = pages |> Seq.collect _.Kvs
        return [ for pair in pairs -> pair.Key.ToStringUtf8(), Convert.ToHexString(SHA256.HashData pair.Value.Span) ]
    }

let private untilEqual (reason: string) (leader: CallInvoker) (follower: CallInvoker) (table: string) =
    until $"{table} is equal {reason} (seed {Seed.current})" (fun () ->
        task {
            try
                let! expected = content leader table
                let! actual = content follower table
                return actual = expected
            with :? RpcException ->
                return false
        })

let private untilGone (follower: CallInvoker) (table: string) =
    until $"{table} is gone" (fun () ->
        task {
            let! status = statusOf (content follower table)
            return status = StatusCode.NotFound
        })

/// 10 MB: several of the batches in which Go Regatta loads a snapshot. One value is as large as it may be.
let private load (random: Random) (port: CallInvoker) (table: string) =
    task {
        for number in 0..160 do
            let value = Array.zeroCreate<byte>(if number = 7 then 2 <<< 20 else 50_000)
            random.NextBytes value
            do! put port table $"large/%03d{number}" (ByteString.CopyFrom value)
    }

/// Puts, deletes and transactions on a few keys.
let private writeRandomly (random: Random) (port: CallInvoker) (table: string) (count: int) =
    let key () = bytes $"k%02d{random.Next 40}"
    let value () = bytes (string (random.Next 5))
    let rangeEnd () = if random.Next 5 = 0 then key () else ByteString.Empty

    let operation () =
        if random.Next 4 = 0 then
            RequestOp(RequestDeleteRange = RequestOp.Types.DeleteRange(Key = key (), RangeEnd = rangeEnd ()))
        else
            RequestOp(RequestPut = RequestOp.Types.Put(Key = key (), Value = value ()))

    let write () : Task =
        match random.Next 5 with
        | 0 ->
            let delete = DeleteRangeRequest(Table = bytes table, Key = key (), RangeEnd = rangeEnd ())
            KV.KVClient(port).DeleteRangeAsync(delete, withTestTimeout ()).ResponseAsync
        | 1
        | 2 ->
            let txn = TxnRequest(Table = bytes table)
            txn.Compare.Add(Compare(Key = key (), RangeEnd = rangeEnd (), Result = enum (random.Next 4), Value = value ()))
            txn.Success.AddRange [ operation (); operation () ]
            txn.Failure.Add(operation ())
            KV.KVClient(port).TxnAsync(txn, withTestTimeout ()).ResponseAsync
        | _ -> put port table (key().ToStringUtf8()) (value ())

    task {
        for _ in 1..count do
            do! write ()
    }

/// Writes until the log no longer has a revision.
let private compact (random: Random) (api: CallInvoker) (replication: CallInvoker) (table: string) (revision: uint64) =
    until $"revision {revision} is compacted" (fun () ->
        task {
            do! writeRandomly random api table 50
            // Do not set Follow: our node would keep the stream open if it has not compacted the revision yet.
            let request = ReplicateRequest(Table = bytes table, LeaderIndex = revision)
            let! messages = GoWire.readAll (Log.LogClient(replication).Replicate(request, withTestTimeout ()))
            return messages.Head.ResponseCase = ReplicateResponse.ResponseOneofCase.ErrorResponse
        })

let private wire =
    onRealNodes "the real leader behaves like our imitation of it" (fun _ ->
        task {
            use leader = new GoNode("leader")
            do! leader.Start shortLog

            do!
                GoWire.check
                    { Port = leader.Replication
                      Create = fun table -> leader.Create table
                      Delete = leader.Delete
                      Compact = fun table -> compact (Random Seed.current) leader.V1 leader.Replication table 1UL }
        })

let private weFollow =
    onRealNodes "a site of three follows it through snapshots, recreated and deleted tables" (fun fleet ->
        task {
            let random = Random Seed.current
            use leader = new GoNode("leader")
            do! leader.Start shortLog

            for table in [ "default"; "empty"; "other" ] do
                do! leader.Create table

            do! load random leader.V1 "default"
            do! compact random leader.V1 leader.Replication "default" 1UL
            use link = new Relay()
            link.ForwardTo(Some leader.Ports.Replication)
            let site = fleet.Site("follower", 3, followerOptions link.Address)
            do! Task.WhenAll [| for node in site -> node.Start() :> Task |]
            let! loaded = content leader.V1 "default"

            for node in site do
                let! actual = content node.V1 "default"
                Expect.equal actual loaded "as soon as a node is ready"

            let allEqual reason table = Task.WhenAll [| for node in site -> untilEqual reason leader.V1 node.V1 table :> Task |]
            do! writeRandomly random leader.V1 "other" 80
            do! writeRandomly random site[1].V1 "other" 30
            do! allEqual "after writes at both sites" "other"
            link.Close()
            let! last = KV.KVClient(leader.V1).PutAsync(PutRequest(Table = bytes "default", Key = bytes "unseen"), withTestTimeout ())
            do! compact random leader.V1 leader.Replication "default" last.Header.Revision
            // One new table stays below the revision of the old one, and one passes it.
            for table, count in [ "other", 20; "empty", 40 ] do
                do! leader.Delete table
                do! leader.Create table
                do! writeRandomly random leader.V1 table count

            link.ForwardTo(Some leader.Ports.Replication)

            for table in [ "default"; "empty"; "other" ] do
                do! allEqual "after the link was down" table

            do! site.Head.Run "table hash default" |> succeeds
            do! leader.Delete "other"
            do! untilGone site.Head.V1 "other"
        })

let private itFollows =
    onRealNodes "it follows us through snapshots, recreated and deleted tables" (fun fleet ->
        task {
            let random = Random Seed.current
            use follower = new GoNode("follower")
            let! leader = fleet.Leader [ "--changelog.max-count"; "100" ]
            use replication = Channels.create leader.Ports.Replication None
            do! leader.Run "table create other" |> succeeds
            do! load random leader.V1 "default"
            do! compact random leader.V1 replication.Current.Invoker "default" 1UL
            do! follower.Start [ $"--replication.leader-address={leader.ReplicationAddress}" ]
            do! untilEqual "after the first snapshot" leader.V1 follower.V1 "default"
            do! writeRandomly random leader.V1 "other" 50
            do! untilEqual "after writes" leader.V1 follower.V1 "other"
            let forwarded = writeRandomly random follower.V1 "other" 20

            // If a write arrives there before its reply, Go Regatta answers the client only at the table's next change.
            while not forwarded.IsCompleted do
                do! put leader.V1 "other" "tick" (bytes "v")
                do! Task.WhenAny(forwarded, Task.Delay(TimeSpan.FromMilliseconds 200., TimeProvider.System)) :> Task

            do! forwarded
            do! untilEqual "after writes through it" leader.V1 follower.V1 "other"
            // It must not see a list without the table.
            leader.Link.Close()
            do! leader.Run "table delete other --yes" |> succeeds
            do! leader.Run "table create other" |> succeeds

            for number in 1..90 do
                do! put leader.V1 "other" $"new/{number}" (bytes "v")

            leader.Reconnect()
            do! untilEqual "after it was created again" leader.V1 follower.V1 "other"
            do! leader.Run "table delete other --yes" |> succeeds
            do! untilGone follower.V1 "other"
        })

/// Clients that put keys of their own, and count with compare-and-swap, until they are stopped.
type private Writers() =
    let acknowledged = ConcurrentQueue<string>()
    let errors = ConcurrentQueue<string>()
    let waits = ConcurrentQueue<string * TimeSpan>()

    member _.Acknowledged = acknowledged
    member _.Errors = errors
    member _.LongestWait(names: string list) = waits |> Seq.filter (fun (name, _) -> List.contains name names) |> Seq.map snd |> Seq.max

    /// Write N succeeds only if the client's counter is N - 1, so a lost or doubled write fails the next one.
    member _.Run(name: string, port: unit -> CallInvoker, stop: CancellationToken) =
        let putOf (key: string) (number: int) = RequestOp(RequestPut = RequestOp.Types.Put(Key = bytes key, Value = bytes (string number)))

        task {
            let mutable number = 0
            let mutable isKnown = false

            while not stop.IsCancellationRequested do
                number <- number + 1
                let txn = TxnRequest(Table = bytes "default")
                if isKnown then txn.Compare.Add(Compare(Key = bytes $"count/{name}", Value = bytes (string (number - 1))))
                txn.Success.AddRange [ putOf $"count/{name}" number; putOf $"{name}/{number}" number ]
                let stopwatch = Stopwatch.StartNew()

                try
                    let! reply = KV.KVClient(port ()).TxnAsync(txn, withTestTimeout ())
                    if not reply.Succeeded then failtest $"write {number - 1} of {name} was lost, or write {number} was applied twice"
                    acknowledged.Enqueue $"{name}/{number}"
                    waits.Enqueue(name, stopwatch.Elapsed)
                    isKnown <- true
                with :? RpcException as error ->
                    errors.Enqueue $"{name}: {error.StatusCode}"
                    isKnown <- false
                    do! Task.Delay(TimeSpan.FromMilliseconds 50., TimeProvider.System)
        }

    /// Completes when each of these clients has written again.
    member _.WaitForWrites(names: string list) =
        let before = acknowledged.Count

        until $"%A{names} write" (fun () ->
            let recent = acknowledged |> Seq.skip before |> Seq.countBy (fun key -> key.Split('/')[0]) |> Map
            Task.FromResult(names |> List.forall (fun name -> recent.TryFind name >= Some 20)))

let private move =
    onRealNodes "the move under load loses no acknowledged write" (fun fleet ->
        task {
            let page = File.ReadAllText(Path.Combine(Build.repository, "docs/how-to/go-regatta.md"))

            let documented (node: Node) (line: string) =
                Expect.stringContains page $"regatta {line}" "the how-to"
                node.Run line |> output

            use leader = new GoNode("leader")
            use edge = new GoNode("follower")
            do! leader.Start [ "--raft.snapshot-entries=200"; "--raft.compaction-overhead=3000" ]
            do! leader.Create "default"
            do! leader.Create "idle"
            do! load (Random Seed.current) leader.V1 "default"
            do! edge.Start [ $"--replication.leader-address={leader.AddressForSites}" ]
            do! untilEqual "before the move" leader.V1 edge.V1 "default"
            let site = fleet.Site("follower", 3, followerOptions leader.AddressForSites)
            let writers = Writers()
            use stop = new CancellationTokenSource()
            use stopEdge = new CancellationTokenSource()
            let clients = [ for number in 0..8 -> $"client{number}" ]
            let isMoved = ref false

            let running =
                [| for number, name in List.indexed clients ->
                       writers.Run(name, (fun () -> if isMoved.Value then site[number % 3].V1 else leader.V1), stop.Token) |]

            let atEdge = writers.Run("edge", (fun () -> edge.V1), stopEdge.Token)

            try
                // Follow, and compare.
                do! writers.WaitForWrites("edge" :: clients)
                do! Task.WhenAll [| for node in site -> node.Start() :> Task |]
                let! _ = documented site.Head "table list"
                let! compared = documented site.Head "site promote --from-go-regatta --dry-run"
                Expect.stringContains compared "keys and values are equal at both sites" "the plan"

                // Move the clients and the other follower, and promote.
                isMoved.Value <- true
                edge.Kill()
                do! edge.Start [ $"--replication.leader-address={site.Head.ReplicationAddress}" ]
                do! writers.WaitForWrites clients
                let! _ = documented site[1] "site promote --from-go-regatta --yes"
                do! writers.WaitForWrites clients
                leader.Kill()
                do! writers.WaitForWrites("edge" :: clients)
                // First, because Go Regatta may answer its last write only at the table's next change.
                do! stopEdge.CancelAsync()
                do! atEdge
            finally
                stopEdge.Cancel()
                stop.Cancel()

            let! _ = Task.WhenAll running

            for node in site do
                let! actual = content node.V1 "default"
                Expect.isEmpty (writers.Acknowledged |> Seq.except (List.map fst actual)) "acknowledged writes that are lost"

            do! untilEqual "at the follower that runs Go Regatta" site.Head.V1 edge.V1 "default"
            do! site.Head.Run "table hash default" |> succeeds

            let errors = writers.Errors |> Seq.countBy id |> List.ofSeq
            printfn $"the move: {writers.Acknowledged.Count} acknowledged writes, none lost; errors: %A{errors}"
            printfn $"the slowest write of a client took {writers.LongestWait clients}"
        })

/// The certificates of a node and of the client `root`.
let private issue (fleet: Fleet) =
    let issued = IssuedCertificates(fleet.Path "certificates")
    issued.CreateAuthority "ca"
    issued.Issue("ca", "node", [ "127.0.0.1" ])
    issued.Issue("ca", "root", [])
    issued, issued.Files(Some "node", "ca"), issued.Files(Some "root", "ca")

let private tls (files: Regatta.Security.CertificateFiles) =
    [ "--tls.cert"; files.Certificate; "--tls.key"; files.Key; "--tls.ca"; files.Authorities ]

let private withTls =
    onRealNodes "the move works with mutual TLS between the sites" (fun fleet ->
        task {
            let issued, files, root = issue fleet
            let store = issued.Store(Some "root", "ca")
            use leader = new GoNode("leader", (files, store))
            use edge = new GoNode("follower", (files, store))
            do! leader.Start []
            do! leader.Create "default"
            do! put leader.V1 "default" "before" (bytes "v")
            let node = fleet.Site("follower", 1, followerOptions leader.AddressForSites @ tls files).Head
            do! node.Start()

            do!
                node.Run $"site promote --from-go-regatta --yes --cacert {root.Authorities} --cert {root.Certificate} --key {root.Key}"
                |> succeeds

            use channels = Channels.create node.Ports.Clients (Some store)
            do! put channels.Current.Invoker "default" "after" (bytes "v")
            do! edge.Start [ $"--replication.leader-address={node.ReplicationAddress}" ]
            do! untilEqual "at the follower that runs Go Regatta" channels.Current.Invoker edge.V1 "default"
            let! actual = content edge.V1 "default"
            Expect.equal (List.map fst actual) [ "after"; "before" ] "the keys"
        })

let private backups =
    onRealNodes "its commands backup and restore work with us, under our access rules" (fun fleet ->
        task {
            let issued, files, root = issue fleet
            use go = new GoNode("leader", (files, issued.Store(None, "ca")))
            do! go.Start []
            do! go.Create "default"
            do! go.Create "empty"
            do! load (Random Seed.current) go.V1 "default"
            let! saved = content go.V1 "default"

            let! node = fleet.Leader(tls files @ [ "--api.client-cert-auth=false" ])

            let admin line = node.Run $"{line} --cacert {root.Authorities} --cert {root.Certificate} --key {root.Key}" |> output
            use channels = Channels.create node.Ports.Clients (Some(issued.Store(Some "root", "ca")))

            for rule in [ "root * admin"; "job * read" ] do
                let! _ = admin $"access grant {rule}"
                ()

            let! reader = admin "access token create job"
            let! administrator = admin "access token create root"

            let run verb (port: int) (directory: string) (token: string) =
                let path = Directory.CreateDirectory(fleet.Path directory).FullName
                command $"{verb} --address 127.0.0.1:{port} --ca {files.Authorities} --token={token} --dir {path}"

            let works (running: Task<CommandOutput>) =
                task {
                    let! result = running
                    Expect.equal result.ExitCode 0 (result.Out + result.Error)
                }

            let isRefused (code: string) (running: Task<CommandOutput>) =
                task {
                    let! result = running
                    Expect.notEqual result.ExitCode 0 "the exit code"
                    Expect.stringContains (result.Out + result.Error) code "the error"
                }

            do! put channels.Current.Invoker "default" "replaced" (bytes "v")
            do! run "backup" go.Ports.Clients "theirs" "" |> works
            do! run "restore" node.Ports.Clients "theirs" reader |> isRefused "PermissionDenied"
            do! run "restore" node.Ports.Clients "theirs" administrator |> works
            let! restored = content channels.Current.Invoker "default"
            let! empty = content channels.Current.Invoker "empty"
            Expect.equal (restored, empty) (saved, []) "its backup, restored here"

            do! run "backup" node.Ports.Clients "ours" "" |> isRefused "Unauthenticated"
            do! run "backup" node.Ports.Clients "ours" reader |> works
            do! put channels.Current.Invoker "default" "replaced" (bytes "v")
            do! run "restore" node.Ports.Clients "ours" administrator |> works
            let! again = content channels.Current.Invoker "default"
            Expect.equal again saved "our backup, restored here"

            // This is why our snapshots and backups have each key twice.
            do! run "restore" go.Ports.Clients "theirs" "" |> works
            let! goContent = content go.V1 "default"
            Expect.isLessThan goContent.Length saved.Length "Go Regatta drops keys of its own backup"
            printfn $"Go Regatta restores {goContent.Length} of {saved.Length} keys of its own backup"
            do! run "restore" go.Ports.Clients "ours" "" |> works
            let! back = content go.V1 "default"
            Expect.equal back saved "our backup, restored there"
        })

let private settings =
    onRealNodes "each of its flags is an option here, or is listed in one error" (fun _ ->
        task {
            for role in [ "leader"; "follower" ] do
                let! help = command $"{role} --help"
                let flags = [ for found in Regex.Matches(help.Out, "^ {6}(--[a-z.-]+)", RegexOptions.Multiline) -> found.Groups[1].Value ]
                Expect.isGreaterThan flags.Length 45 help.Out
                let! ours = regatta $"{role} --help-all" |> output
                let missing = flags |> List.filter (fun flag -> not (Regex.IsMatch(ours, $"(\n  |, ){Regex.Escape flag}[ ,]")))
                let arguments = String.concat " " [ for flag in missing -> $"{flag}=1" ]
                let! refused = regatta $"{role} {arguments}"

                for flag in missing do
                    Expect.stringContains refused.Errors $"\n  flag {flag}: " role
        })

let private unchecked =
    onRealNodes "what it does not check is replicated, named by the dry run, and kept by the promotion and a backup" (fun fleet ->
        task {
            let table = "_odd:name"
            use leader = new GoNode("leader")
            do! leader.Start []
            do! leader.Create table
            let following = fleet.Site("follower", 3, followerOptions leader.AddressForSites)
            do! Task.WhenAll [| for node in following -> node.Start() :> Task |]
            let putOf (key: string) (value: string) = RequestOp(RequestPut = RequestOp.Types.Put(Key = bytes key, Value = bytes value))

            for operations in
                [ [ RequestOp(); putOf "after-an-empty-operation" "v" ]
                  [ putOf "" "the empty key" ]
                  [ putOf "large" (String('v', 4_000_000)) ]
                  [ putOf (String('m', 4_000_000)) "v" ]
                  [ for number in 1..120_000 -> putOf $"n/{number}" "v" ]
                  [ RequestOp(RequestDeleteRange = RequestOp.Types.DeleteRange(Key = bytes "n/2", RangeEnd = bytes "n/1")) ] ] do
                let txn = TxnRequest(Table = bytes table)
                txn.Success.AddRange operations

                do!
                    until "it commits" (fun () ->
                        callSucceeds (fun () -> KV.KVClient(leader.V1).TxnAsync(txn, withTestTimeout ()).ResponseAsync))

            let late = fleet.Site("follower", 1, followerOptions leader.AddressForSites).Head
            let node = following.Head
            // Go Regatta does not list so many keys in time, so only the dry run compares with it.
            let! plan = node.Run "site promote --from-go-regatta --dry-run" |> output
            let! expected = content node.V1 table
            Expect.hasLength expected 120_003 "the keys, without the empty one"
            do! late.Start()
            do! untilEqual "at a site that starts later" node.V1 late.V1 table

            for part in
                [ "values above the limit"
                  "keys above the limit"
                  "the empty key"
                  "100,000 keys"
                  "max-txn-operations"
                  "cannot name it" ] do
                Expect.stringContains plan part "the plan"

            do! node.Run "site promote --from-go-regatta --yes" |> succeeds
            let backups = fleet.Path "backups"
            do! node.Run $"backup create {backups}" |> succeeds
            do! node.Run $"table delete {table} --yes" |> succeeds
            do! node.Run $"backup restore {backups} --tables {table} --yes" |> succeeds
            let! restored = content node.V1 table
            Expect.isTrue (restored = expected) "the restored content"
        })

let private reads =
    onRealNodes "linearizable reads at a site of three see the writes that it has acknowledged" (fun fleet ->
        task {
            use leader = new GoNode("leader")
            do! leader.Start []
            do! leader.Create "default"
            let site = fleet.Site("follower", 3, followerOptions leader.AddressForSites)
            do! Task.WhenAll [| for node in site -> node.Start() :> Task |]

            for number in 1..60 do
                do! put leader.V1 "default" "k" (bytes (string number))
                let request = RangeRequest(Table = bytes "default", Key = bytes "k", Linearizable = true)
                let! reply = KV.KVClient(site[number % 3].V1).RangeAsync(request, withTestTimeout ())
                Expect.equal [ for pair in reply.Kvs -> pair.Value.ToStringUtf8() ] [ string number ] "the value"
        })

let tests = testList "Go Regatta" [ wire; weFollow; itFollows; move; withTls; backups; settings; unchecked; reads ]
