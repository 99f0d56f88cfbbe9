/// `regatta migrate` against a real etcd, and keys as long as etcd's.
module Regatta.EndToEnd.Tests.Etcd.ImportTests

open System
open System.Diagnostics
open System.IO
open System.Linq
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Client
open Regatta.Protocol.Etcd
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.EndToEnd.Tests.Etcd.Servers
open Regatta.EndToEnd.Tests.Etcd.Site

type private ImportedKey = Regatta.Protocol.V1Ext.ImportedKey
type private LoadRequest = Regatta.Protocol.V1Ext.ImportLoadRequest

let private zero = ByteString.CopyFrom 0uy
let private longKey = String('k', 1_500_000)
let private putOf (key: string) (value: string) = PutRequest(Key = text key, Value = text value)
let private put (client: EtcdClient) key value = client.Kv.Put(putOf key value, options ()).Header.Revision

let private putLeased (client: EtcdClient) key (lease: int64) =
    client.Kv.Put(PutRequest(Key = text key, Lease = lease), options ()) |> ignore

let private grant (client: EtcdClient) (ttl: int64) = client.Lease.LeaseGrant(LeaseGrantRequest(TTL = ttl), options ()).ID
let private revoke (client: EtcdClient) (id: int64) = client.Lease.LeaseRevoke(LeaseRevokeRequest(ID = id), options ()) |> ignore
let private revisionOf (client: EtcdClient) = client.Kv.Range(RangeRequest(Key = zero), options ()).Header.Revision
let private compact (client: EtcdClient) = client.Kv.Compact(CompactionRequest(Revision = revisionOf client), options ()) |> ignore

let private deletePrefix (client: EtcdClient) (prefix: string) =
    client.Kv.DeleteRange(DeleteRangeRequest(Key = text prefix, RangeEnd = text (prefix + "~")), options ()) |> ignore

let private fill (client: EtcdClient) (prefix: string) count =
    for chunk in Seq.chunkBySize 100 (seq { 1..count }) do
        let txn = TxnRequest()
        txn.Success.AddRange [ for number in chunk -> RequestOp(RequestPut = putOf $"{prefix}%06d{number}" (String('v', 100))) ]
        client.Kv.Txn(txn, options ()) |> ignore

/// Does not print the lists, which may have 100,000 items.
let private expectSame (target: 'a seq) (source: 'a seq) description =
    let short (item: 'a) = String(Array.ofSeq (Seq.truncate 500 (string item)))

    for actual, other in Seq.zip target source do
        if actual <> other then failtest $"{description}: {short actual} instead of {short other}"

    Expect.equal (Seq.length target) (Seq.length source) $"{description}: their number"

let private expectCopy (target: EtcdClient) (etcd: EtcdClient) =
    let all (client: EtcdClient) = client.Kv.Range(RangeRequest(Key = zero, RangeEnd = zero), options ())
    let actual, source = all target, all etcd
    Expect.equal actual.Header.Revision source.Header.Revision "the revision"
    expectSame actual.Kvs source.Kvs "the keys"

let private catchRefusal (call: unit -> 'a) =
    try
        failtest $"it was not refused: {call ()}"
    with :? RpcException as e ->
        e.Status.Detail

let private expectReadOnly (client: EtcdClient) =
    Expect.stringContains (catchRefusal (fun () -> put client "early" "")) "is being imported" "a write"
    Expect.stringContains (catchRefusal (fun () -> grant client 60L)) "is being imported" "a grant"

/// A watch of all keys, with previous values.
type private Watcher(client: EtcdClient, from: int64) =
    let stream = client.Watch.Watch(deadline = Nullable(DateTime.UtcNow.AddMinutes 20.))
    let create = WatchCreateRequest(Key = zero, RangeEnd = zero, StartRevision = from, PrevKv = true)
    do stream.RequestStream.WriteAsync(WatchRequest(CreateRequest = create)).GetAwaiter().GetResult()

    member _.Next() =
        Expect.isTrue (stream.ResponseStream.MoveNext(CancellationToken.None).GetAwaiter().GetResult()) "the stream goes on"
        stream.ResponseStream.Current

    /// The next events, at least up to a revision.
    member watcher.Until(revision: int64) =
        let events = ResizeArray<Event>()

        while events.Count = 0 || events[events.Count - 1].Kv.ModRevision < revision do
            let response = watcher.Next()
            Expect.isFalse response.Canceled $"the watch goes on: {response}"
            events.AddRange response.Events

        List.ofSeq events

    interface IDisposable with
        member _.Dispose() = stream.Dispose()

/// Makes all kinds of changes until it is stopped.
type private Writer(etcd: EtcdClient, keys: int) =
    let stop = new CancellationTokenSource()
    let random = Random Seed.current

    let write () =
        let key () = $"key/%06d{random.Next(1, keys + 1)}"

        while not stop.IsCancellationRequested do
            // Leaves processor time to the nodes.
            Thread.Sleep 5

            match random.Next 20 with
            | 0 -> deletePrefix etcd (key ())
            | 1 -> fill etcd $"group/{random.Next 5}/" (random.Next(2, 8))
            | 2 -> deletePrefix etcd $"group/{random.Next 5}/"
            | 3 ->
                let lease = grant etcd (random.NextInt64(3000L, 4000L))
                List.iter (fun key -> putLeased etcd key lease) [ key (); key () ]
                if random.Next 2 = 0 then revoke etcd lease
            | _ -> put etcd (key ()) (string (random.Next())) |> ignore

    let writing = Task.Factory.StartNew(write, TaskCreationOptions.LongRunning)

    member _.Stop() =
        stop.Cancel()
        writing.GetAwaiter().GetResult()

    interface IDisposable with
        member _.Dispose() = stop.Cancel()

/// An etcd and the sites that import it.
type private ImportFixture(etcd: EtcdClient, sites: Sites) =
    let endpoints (site: Ports list) = String.concat "," [ for ports in site -> $"127.0.0.1:{ports.Clients}" ]
    let target = new EtcdClient(sites.Leader.Head.Etcd)
    let follower = new EtcdClient(sites.Follower.Etcd)
    member _.Etcd = etcd
    member _.Sites = sites
    member _.Target = target
    member _.Follower = follower

    /// The site that commands go to.
    member val Site = sites.Leader with get, set

    member val SourceAddress = etcd.Address with get, set
    member fixture.Endpoints = endpoints fixture.Site

    member private fixture.Line(command: string) =
        [ yield! command.Split ' '
          if command.StartsWith "migrate" then yield! [ "--from"; fixture.SourceAddress ]
          yield! [ "--timeout"; "2m"; "--endpoints"; fixture.Endpoints ] ]

    member fixture.Run command = Machine.run (TimeSpan.FromMinutes 10.) Build.regatta (fixture.Line command)

    member fixture.RunOk command =
        let result = fixture.Run command
        Expect.equal result.ExitCode 0 $"{command}: {result.Error}"
        result.Out

    member fixture.ExpectRefused(command, reason: string) =
        let result = fixture.Run command
        Expect.stringContains result.Error reason command
        Expect.equal result.ExitCode 1 $"{command}: {result.Error}"

    member fixture.Start command = new BackgroundProcess(Build.regatta, fixture.Line command)

    interface IDisposable with
        member _.Dispose() = List.iter (fun (client: IDisposable) -> client.Dispose()) [ target; follower ]

let private withEtcd (ports: Ports) extraArgs (body: EtcdClient -> Task<unit>) =
    task {
        Machine.needsCommand "importing an etcd" "etcd"
        use server = new EtcdServer(ports, extraArgs)
        use client = new EtcdClient(ports.Clients)
        do! server.Ready client
        do! body client
    }

/// A busy machine must not cause elections.
let private slowElectionOptions = [ "--raft.election-timeout"; "5s" ]

let private withFixture nodes (ports: Ports) extraArgs (body: ImportFixture -> Task<unit>) =
    withEtcd ports extraArgs (fun etcd ->
        withProcesses (nodes, 1) slowElectionOptions (fun sites ->
            task {
                use fixture = new ImportFixture(etcd, sites)
                do! body fixture

                for node in sites.Nodes do
                    Expect.isEmpty node.Process.InternalErrors "internal errors"
            }))

let private test name nodes (body: ImportFixture -> Task<unit>) =
    Sites.test name (fun () ->
        task {
            use ports = Ports.Take()
            // etcd's timeout of a write grows with it.
            do! withFixture nodes ports [ "--election-timeout=5000" ] body
        })

/// Waits for a node that may be fetching the table, until its answer for a key fulfils a condition.
let private waitFor (client: EtcdClient) (key: ByteString) description (condition: RangeResponse -> bool) =
    until $"{description} at {client.Address}" (fun () ->
        try
            condition (client.Kv.Range(RangeRequest(Key = key, Serializable = true), options ()))
        with :? RpcException as e when isNodeLossError e ->
            false)

let private waitForRevision client (revision: int64) =
    waitFor client zero $"revision {revision}" (fun response -> response.Header.Revision >= revision)

let private move (keys: int) nodes =
    test
        $"an etcd with {keys} keys is imported under writes, and a client continues its watch at both sites without a gap"
        nodes
        (fun fixture ->
            task {
                let etcd = fixture.Etcd
                fill etcd "key/" keys
                fill etcd ("bulk/" + String('b', 1000)) 400
                put etcd longKey "long" |> ignore
                let leaseWithKeys, keyless = grant etcd 3000L, grant etcd 5000L
                putLeased etcd "held" leaseWithKeys
                compact etcd
                let first = revisionOf etcd
                use client = new Watcher(etcd, first + 1L)
                use writer = new Writer(etcd, keys)

                let stopwatch = Stopwatch.StartNew()
                use import = fixture.Start "migrate start default"
                do! import.WaitForLine "following etcd"
                let copied = stopwatch.Elapsed
                List.iter expectReadOnly [ fixture.Target; fixture.Follower ]
                let events = client.Until(revisionOf etcd)
                let last = (List.last events).Kv.ModRevision

                // The client misses these. One has more changes than a request of the import.
                deletePrefix etcd "bulk/"
                do! waitForRevision fixture.Target (put etcd longKey "longer")
                import.Kill()
                put etcd "after the import has stopped" "" |> ignore
                writer.Stop()
                let final = revisionOf etcd
                stopwatch.Restart()
                Expect.equal (fixture.RunOk "migrate finish default") $"revision {final}\n" "the switch"

                printfn
                    $"{keys} keys, {final - first} revisions: following after {copied}, switched in {stopwatch.Elapsed} (seed {Seed.current})"

                let missed = client.Until final
                do! waitForRevision fixture.Follower final

                for site in [ fixture.Target; fixture.Follower ] do
                    expectCopy site etcd
                    use continued = new Watcher(site, last + 1L)
                    expectSame (continued.Until final) missed "the events after the client's last revision"
                    use oldest = new Watcher(site, first + 1L)
                    expectSame (oldest.Until final) (events @ missed) "all imported events"

                    for start in [ 1L; first ] do
                        use older = new Watcher(site, start)
                        Expect.isTrue (older.Next().Created) "created"
                        Expect.equal (older.Next().CompactRevision) (first + 1L) $"a watch from {start} is compacted"

                    let past (client: EtcdClient) =
                        client.Kv.Range(RangeRequest(Key = zero, RangeEnd = zero, Revision = last), options ()).Kvs

                    expectSame (past site) (past etcd) "the keys at the client's last revision"
                    let before () = site.Kv.Range(RangeRequest(Key = zero, Revision = first - 1L), options ())
                    Expect.stringContains (catchRefusal before) "has been compacted" "a read before the history"

                let leases (client: EtcdClient) =
                    [ for lease in client.Lease.LeaseLeases(LeaseLeasesRequest(), options ()).Leases do
                          let response = client.Lease.LeaseTimeToLive(LeaseTimeToLiveRequest(ID = lease.ID, Keys = true), options ())
                          response.ID, response.GrantedTTL, List.sort [ for key in response.Keys -> key.ToStringUtf8() ] ]
                    |> List.sort

                expectSame (leases fixture.Target) (leases etcd) "the leases"
                use live = new Watcher(fixture.Follower, final + 1L)
                putLeased fixture.Follower "new" keyless
                revoke fixture.Target leaseWithKeys

                Expect.equal
                    [ for change in live.Until(final + 2L) -> change.Kv.Key.ToStringUtf8(), change.Kv.ModRevision ]
                    [ "new", final + 1L; "held", final + 2L ]
                    "the table continues etcd's revisions"

                revoke etcd leaseWithKeys

                Expect.stringContains
                    (fixture.RunOk "migrate finish default --dry-run")
                    "later_writes 0"
                    "the end of a lease at etcd is no write"

                put etcd "late" "" |> ignore
                fixture.ExpectRefused("migrate finish default --dry-run", $"put of key \"late\" at revision {final + 2L}")
            })

let private interruptions =
    test "an import continues after its node, its command, its way to etcd and the table's leader have failed" 3 (fun fixture ->
        task {
            let etcd, sites = fixture.Etcd, fixture.Sites
            fill etcd "key/" 500
            compact etcd
            let first = revisionOf etcd

            // A copy that has begun at the first node.
            use channels = Channels.create sites.Leader.Head.Clients None
            use load = Regatta.Protocol.V1Ext.Import.ImportClient(channels.Current.Invoker).Load()
            do! load.RequestStream.WriteAsync(LoadRequest(Table = Launch.table, Source = "other", Revision = 9L, More = true))
            let! _ = load.ResponseStream.MoveNext CancellationToken.None
            expectReadOnly fixture.Target
            do! sites.Nodes[0].Process.Kill()
            fixture.Site <- sites.Leader.Tail
            do! until "a leader" (fun () -> (fixture.Run "kv get key --consistency site").ExitCode = 3)

            use writer = new Writer(etcd, 500)
            use killed = fixture.Start "migrate start default"
            do! killed.WaitForLine "following etcd"
            killed.Kill()
            do! sites.Restart 0
            fixture.Site <- sites.Leader
            use firstWay = new Relay()
            firstWay.ForwardTo(Some(Uri($"http://{etcd.Address}").Port))
            fixture.SourceAddress <- $"{firstWay.Address},{etcd.Address}"
            use import = fixture.Start "migrate start default"
            do! import.WaitForLine "following etcd"
            do! waitForRevision fixture.Target (put etcd "comes by the first way" "")
            firstWay.Close()
            do! import.WaitForLine "etcd at"

            // One of them leads the table, and the command uses one of them.
            for index in 0..2 do
                do! sites.Restart index

            writer.Stop()
            let final = revisionOf etcd
            do! waitForRevision fixture.Target final
            Expect.all import.Lines (fun line -> not (line.Contains "copying")) "it has continued"
            // The other command still follows.
            fixture.RunOk "migrate finish default" |> ignore
            expectCopy fixture.Target etcd
            use targetWatcher = new Watcher(fixture.Target, first + 1L)
            use sourceWatcher = new Watcher(etcd, first + 1L)
            expectSame (targetWatcher.Until final) (sourceWatcher.Until final) "the events"

            for ports in sites.Leader do
                use node = new EtcdClient(ports.Etcd)
                put node "each node accepts writes" "" |> ignore

            put etcd "late" "" |> ignore
            do! until "the other command to end" (fun () -> List.contains "finished default" import.Lines)
            Expect.isEmpty (fixture.Target.Kv.Range(RangeRequest(Key = text "late"), options ()).Kvs) "it has applied nothing more"
        })

let private compactions =
    test "an import copies again if its next revision is compacted or too large, a new command only with --restart" 1 (fun fixture ->
        task {
            let etcd = fixture.Etcd

            let outrun () =
                fill etcd "key/" 300
                compact etcd

            outrun ()
            fixture.RunOk "migrate start default --once" |> ignore
            outrun ()
            fixture.ExpectRefused("migrate start default", "the migration cannot continue: etcd has compacted")
            fixture.ExpectRefused("migrate finish default", "regatta migrate start --restart")
            use import = fixture.Start "migrate start default --restart"
            do! import.WaitForLine "following etcd"
            do! fixture.Sites.Nodes[0].Process.Kill()
            put etcd "unnoticed" "" |> ignore
            do! import.WaitForLine "trying again"
            outrun ()
            do! fixture.Sites.Restart 0
            do! import.WaitForLine "copying its newest revision"
            do! waitForRevision fixture.Follower (revisionOf etcd)
            expectCopy fixture.Follower etcd

            // A deletion of 36 MB of keys.
            for number in 1..24 do
                put etcd $"{longKey}{number}" "" |> ignore

            deletePrefix etcd "kk"
            do! import.WaitForLine "is too large"
            do! waitForRevision fixture.Follower (revisionOf etcd)
            expectCopy fixture.Follower etcd
        })

let private mistakes =
    Sites.test "an import refuses a table with keys, another etcd, and a second run after its end" (fun () ->
        withSites 1 (fun sites ->
            task {
                use ports = Ports.Take()
                use otherPorts = Ports.Take()

                let at ports (body: ImportFixture -> unit) =
                    withEtcd ports [] (fun etcd ->
                        task {
                            use fixture = new ImportFixture(etcd, sites)
                            body fixture
                        })

                do!
                    at ports (fun fixture ->
                        put fixture.Etcd "a" "first" |> ignore
                        put fixture.Target "own" "" |> ignore
                        fixture.ExpectRefused("migrate start default --restart", "already has keys, so nothing was imported")
                        fixture.ExpectRefused("migrate finish default", "there is no import into table default")
                        put fixture.Target "own" "still writable" |> ignore
                        fixture.RunOk "table delete default --yes" |> ignore
                        Expect.equal (fixture.RunOk "migrate start default --once") "revision 2\nkeys 1\n" "the revisions are etcd's"
                        use whole = new Watcher(fixture.Target, 1L)
                        Expect.hasLength (whole.Until 2L) 1 "a history that was never compacted can be watched from its beginning"
                        fixture.ExpectRefused("table revert default --to 1 --yes", "is being imported")
                        put fixture.Etcd longKey "" |> ignore
                        fixture.ExpectRefused("migrate start plain", "give the table a port in etcd.listen")
                        fixture.Site <- [ sites.Follower ]
                        fixture.ExpectRefused("migrate start default", "this node cannot import tables"))

                do!
                    at otherPorts (fun fixture ->
                        fixture.ExpectRefused("migrate start default", "table default was imported from etcd cluster"))

                // With the same addresses it has the same cluster id.
                do!
                    at ports (fun fixture ->
                        fixture.ExpectRefused("migrate start default", "the table is at revision 2, but etcd only at 1")
                        put fixture.Etcd "a" "second" |> ignore
                        put fixture.Etcd "b" "" |> ignore

                        for command in [ "start default"; "finish default"; "finish default --dry-run" ] do
                            fixture.ExpectRefused($"migrate {command}", "key \"a\" has a different value in etcd")

                        Expect.equal (revisionOf fixture.Target) 2L "nothing was applied"
                        fixture.RunOk "migrate start default --once --restart" |> ignore

                        for _ in 1..2 do
                            Expect.equal (fixture.RunOk "migrate finish default") "revision 3\n" "it can be repeated"

                        fixture.ExpectRefused("migrate start default --restart", "was finished at revision 3")
                        expectCopy fixture.Target fixture.Etcd
                        fixture.SourceAddress <- $"127.0.0.1:{otherPorts.Clients}"
                        Expect.equal (fixture.Run "migrate start default").ExitCode 4 "no etcd answers")
            }))

let private busy =
    test "the switch is refused while clients write to etcd, or else their writes are reported" 1 (fun fixture ->
        task {
            fixture.RunOk "migrate start default --once" |> ignore
            use writer = new Writer(fixture.Etcd, 100)
            let result = fixture.Run "migrate finish default"
            writer.Stop()

            if result.ExitCode = 1 then
                Expect.stringContains result.Error "clients are still writing to etcd" "the reason"
                expectReadOnly fixture.Target
                fixture.RunOk "migrate finish default" |> ignore
                expectCopy fixture.Target fixture.Etcd
            else
                printfn "the writer has paused while the command looked"
                put fixture.Etcd "late" "" |> ignore
                fixture.ExpectRefused("migrate finish default --dry-run", "lacks later changes of etcd")
        })

let private promotion =
    test "a new leader site keeps an unfinished import read-only, and imports again with etcd's revisions" 1 (fun fixture ->
        task {
            fill fixture.Etcd "key/" 300
            fixture.RunOk "migrate start default --once" |> ignore
            fixture.Site <- [ fixture.Sites.Follower ]
            fixture.RunOk "site promote" |> ignore
            expectReadOnly fixture.Follower
            put fixture.Etcd "its revision is taken in the table" "" |> ignore
            fixture.ExpectRefused("migrate finish default", "no longer match the source")

            // With the whole history, and with a snapshot.
            for history in [ 100; 1 ] do
                fixture.RunOk $"migrate start default --once --restart --history {history}" |> ignore
                expectCopy fixture.Follower fixture.Etcd

            fixture.RunOk "migrate finish default" |> ignore
            let next = revisionOf fixture.Etcd + 1L
            Expect.equal (put fixture.Follower "new" "") next "the next revision"

            do! waitFor fixture.Target (text "new") "the new key" (fun response -> response.Count = 1L)
        })

let private lostEtcd =
    test "a backup of an unfinished import is restored as a table that accepts writes, after a history break" 1 (fun fixture ->
        task {
            use scratch = new TempDirectory()
            fill fixture.Etcd "key/" 300
            fixture.RunOk "migrate start default --once --history 1" |> ignore
            fixture.RunOk $"backup create {scratch.Path} --tables default" |> ignore
            fixture.RunOk $"backup restore {scratch.Path} --tables default --replace --yes" |> ignore
            Expect.isGreaterThan (put fixture.Target "key/000001" "") 1_000_000_000L "no revision of etcd gets a second meaning"
            Expect.equal (fixture.Target.Kv.Range(RangeRequest(Key = zero, RangeEnd = zero), options ()).Count) 300L "the keys"
        })

let private security =
    Sites.test "an etcd is imported over TLS with a client certificate, a user and a password" (fun () ->
        task {
            Machine.needsCommand "users of etcd" "etcdctl"
            use ports = Ports.Take()
            use scratch = new TempDirectory()
            let issued = IssuedCertificates scratch.Path
            issued.CreateAuthority "ca"
            issued.Issue("ca", "etcd", [ "127.0.0.1" ])
            issued.Issue("ca", "client", [])
            let plain, secure = $"http://127.0.0.1:{ports.Clients}", $"https://127.0.0.1:{ports.Rest}"
            let file = scratch.PathOf

            let tls =
                [ $"--listen-client-urls={plain},{secure}"
                  "--client-cert-auth"
                  "--bcrypt-cost=4"
                  $"""--cert-file={file "etcd.crt"}"""
                  $"""--key-file={file "etcd.key"}"""
                  $"""--trusted-ca-file={file "ca.crt"}""" ]

            do!
                withFixture 1 ports tls (fun fixture ->
                    task {
                        let etcdctl (line: string) =
                            Machine.runOrFail
                                "etcdctl"
                                [ $"--endpoints={plain}"; "--command-timeout=2m"; "--dial-timeout=2m"; yield! line.Split ' ' ]
                            |> ignore

                        putLeased fixture.Etcd "a" (grant fixture.Etcd 3000L)

                        [ "user add root:secret"
                          "user grant-role root root"
                          "user add reader:word"
                          "role add reader"
                          "role grant-permission reader read  --prefix"
                          "user grant-role reader reader"
                          "auth enable" ]
                        |> List.iter etcdctl

                        fixture.SourceAddress <- secure
                        let trusting = $"""--from-cacert {file "ca.crt"}"""
                        let certified = $"""{trusting} --from-cert {file "client.crt"} --from-key {file "client.key"}"""
                        let login = $"""{certified} --from-user reader --from-password-file {file "password"}"""
                        Expect.equal (fixture.Run $"migrate start default {trusting}").ExitCode 4 "without a certificate"
                        fixture.ExpectRefused($"migrate start default {certified}", "--from-user")
                        File.WriteAllText(file "password", "wrong\n")
                        fixture.ExpectRefused($"migrate start default {login}", "invalid user ID or password")
                        File.WriteAllText(file "password", "word\n")
                        use import = fixture.Start $"migrate start default {login}"
                        do! import.WaitForLine "following etcd"

                        // A new password ends the user's tokens. The command needs one to ask for the lease.
                        let changed =
                            "echo word | etcdctl --endpoints=$0 --command-timeout=2m --dial-timeout=2m --user=root:secret user passwd reader --interactive=false"

                        Machine.runOrFail "sh" [ "-c"; changed; plain ] |> ignore
                        let lease = fixture.Target.Kv.Range(RangeRequest(Key = text "a"), options ()).Kvs[0].Lease
                        etcdctl $"--user=root:secret put b 1 --lease=%x{lease}"
                        do! import.WaitUntil("the change", fun () -> revisionOf fixture.Target = 3L)
                        Expect.equal (fixture.RunOk $"migrate finish default {login}") "revision 3\n" "the switch"
                    })
        })

let private expiry =
    Sites.test "imported leases do not expire before the switch, and do after it" (fun () ->
        withSites 1 (fun sites ->
            task {
                use regatta = new RegattaClient(LongTimeouts.options $"127.0.0.1:{sites.Leader.Head.Clients}")
                use target = new EtcdClient(sites.Leader.Head.Etcd)
                let none = CancellationToken.None

                let leased key (revision: int64) =
                    let kv =
                        Regatta.Protocol.Mvcc.KeyValue(
                            Key = text key,
                            CreateRevision = revision,
                            ModRevision = revision,
                            Version = 1L,
                            Lease = revision
                        )

                    [ ImportedKey(Kv = kv, LeaseTtlSeconds = 1L) ]

                let request = LoadRequest(Table = Launch.table, Source = "test", Revision = 7L)
                let! loaded = regatta.Imports.LoadAsync(request, (leased "loaded" 5L).ToAsyncEnumerable(), none)

                // A repeated revision and one after a gap have no effect.
                for key, revision in [ "applied", 8L; "repeated", 8L; "too early", 10L ] do
                    let! status = regatta.Imports.ApplyAsync(Launch.table, loaded.Incarnation, leased key revision, none)
                    Expect.equal status.Revision 8L key

                // A longer lease of another table is the clock.
                let! _ = regatta.Tables.CreateAsync("clock", none)
                let tick = Regatta.Protocol.V1.PutRequest(Table = text "clock", Key = text "tick", TtlSeconds = 3L)
                let! _ = regatta.Kv.PutAsync(tick, none)
                let read = Regatta.Protocol.V1.RangeRequest(Table = tick.Table, Key = tick.Key)
                do! until "the longer lease to end" (fun () -> regatta.Kv.RangeAsync(read, none).Result.Count = 0L)
                let count () = target.Kv.Range(RangeRequest(Key = zero, RangeEnd = zero), options ()).Count
                Expect.equal (count ()) 2L "both keys are there"

                let finish =
                    Regatta.Protocol.V1Ext.ImportFinishRequest(Table = Launch.table, Incarnation = loaded.Incarnation, Revision = 8L)

                let! _ = regatta.Imports.FinishAsync(finish, [], none)
                do! until "the leases to end" (fun () -> count () = 0L)
            }))

let private longKeys =
    Sites.test "keys of 1.5 MB get the same answers as at etcd, and count as many watches" (fun () ->
        sideBySide FollowerSite (fun etcd target ->
            task {
                let answers (client: EtcdClient) =
                    use watcher = new Watcher(client, 1L)
                    let lease = client.Lease.LeaseGrant(LeaseGrantRequest(ID = 7L, TTL = 3000L), options ()).ID
                    let range = RangeRequest(Key = text longKey, RangeEnd = text "l")

                    for key in [ longKey; longKey + "\000"; longKey ] do
                        put client key "v" |> ignore

                    client.Kv.Put(PutRequest(Key = text longKey, IgnoreValue = true, Lease = lease), options ()) |> ignore
                    let now = client.Kv.Range(range, options ()).Kvs
                    range.Revision <- 3L
                    revoke client lease
                    deletePrefix client "k"
                    let before = client.Kv.Range(range, options ()).Kvs
                    let tooLong = catchRefusal (fun () -> put client (String('k', 1536 * 1024 + 1)) "")
                    [ yield! Seq.cast<obj> now; yield! Seq.cast<obj> before; yield! Seq.cast<obj>(watcher.Until 7L); tooLong :> obj ]

                expectSame (answers target) (answers etcd) "the answers"
                use stream = target.Watch.Watch(options ())
                let mutable opened = 0

                while opened = 0 || not stream.ResponseStream.Current.Canceled do
                    Expect.isLessThan opened 200 "such watches must not take 300 MB"
                    do! stream.RequestStream.WriteAsync(WatchRequest(CreateRequest = WatchCreateRequest(Key = text longKey)))
                    let! _ = stream.ResponseStream.MoveNext CancellationToken.None
                    opened <- opened + 1

                Expect.stringContains stream.ResponseStream.Current.CancelReason "limits.max-watches" $"watch {opened} is refused"
            }))

let private largeValues =
    test "150 MB of history is imported, also revisions that etcd splits into fragments" 1 (fun fixture ->
        task {
            for round in 1..150 do
                let txn = TxnRequest()

                txn.Success.AddRange
                    [ for key in 1..3 -> RequestOp(RequestPut = putOf $"k{key}" (String(char (32 + round % 90), 340_000))) ]

                fixture.Etcd.Kv.Txn(txn, options ()) |> ignore

            fixture.RunOk "migrate start default --once" |> ignore
            expectCopy fixture.Target fixture.Etcd

            for revision in 2L..10L..151L do
                let past (client: EtcdClient) = client.Kv.Range(RangeRequest(Key = zero, RangeEnd = zero, Revision = revision), options ())
                expectSame (past fixture.Target).Kvs (past fixture.Etcd).Kvs $"revision {revision}"
        })

let tests =
    testList
        "import"
        [ yield! List.map Tier.medium [ move 2000 1; mistakes; expiry; longKeys ]
          yield! List.map Tier.long [ move 100_000 3; largeValues; interruptions; compactions; busy; promotion; lostEtcd; security ] ]
