/// Clients that were made for etcd work with a table, at both sites.
module Regatta.EndToEnd.Tests.Etcd.ClientTests

open System
open System.IO
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.EndToEnd.Tests.Etcd.Servers
open Regatta.EndToEnd.Tests.Etcd.Site

/// Input and arguments of commands whose output does not depend on who answers.
let private commands =
    [ "", "put a 1"
      "", "put a 2 --prev-kv"
      "", "put a/1 x"
      "", "put b y"
      "", "get a"
      "", "get a --rev 2"
      "", "get a --rev 99"
      "", "get --prefix a --keys-only"
      "", "get --from-key a --limit 2"
      "", "get a c --sort-by=MODIFY --order=DESCEND"
      "", "get a --print-value-only"
      "", "get --prefix a --count-only --write-out=fields"
      "value(\"a\") = \"2\"\n\nput a 3\nget a\n\nget b\n", "txn"
      "value(\"a\") = \"2\"\n\nput a 4\n\nget b\ndel b\n", "txn"
      "", "put c z --lease=77"
      "", "put c --ignore-value"
      "", "del a --prev-kv"
      "", "del --prefix nothing"
      "", "lease list"
      "", "lease timetolive 77"
      "", "lease revoke 77"
      "", "compaction 4"
      "", "compaction 4"
      "", "get a --rev 3"
      "", "get b --rev 5"
      "", "alarm list"
      "", "user list" ]

let private run endpoint (input: string, arguments: string) =
    let line = $"printf '%%s' \"$0\" | ETCDCTL_API=3 etcdctl --endpoints {endpoint} {arguments} 2>&1 | grep -v '^{{'; echo"
    (Machine.run (System.TimeSpan.FromMinutes 1.) "sh" [ "-c"; line; input ]).Out

let private etcdctl =
    testCase "etcdctl prints for a table what it prints for an etcd, at both sites" (fun () ->
        Machine.needsCommand "etcdctl" "etcdctl"

        for siteRole in [ LeaderSite; FollowerSite ] do
            (sideBySideAt siteRole (fun etcdAddress regattaAddress ->
                task {
                    for command in List.filter (fun (_, arguments) -> arguments <> "user list") commands do
                        Expect.equal (run regattaAddress command) (run etcdAddress command) $"{siteRole}: etcdctl {snd command}"

                    // What only a node says of itself.
                    for input, arguments, expected in
                        [ "", "endpoint health", "is healthy"
                          "", "endpoint status", "3.5"
                          "", "member list", $"http://{regattaAddress}"
                          "", "endpoint hashkv", regattaAddress
                          "", "defrag", "Finished defragmenting"
                          "", "lease grant 100", "granted with TTL(100s)"
                          "", "lock one echo locked", "locked" ] do
                        Expect.stringContains (run regattaAddress (input, arguments)) expected $"{siteRole}: etcdctl {arguments}"
                }))
                .GetAwaiter()
                .GetResult())

let private snapshots =
    testCase "etcdctl saves a snapshot that regatta restores, at both sites, and moves the leadership" (fun () ->
        Machine.needsCommand "etcdctl" "etcdctl"

        (withSites 3 (fun sites ->
            task {
                use scratch = new TempDirectory()
                let leader = sites.Leader.Head
                let etcdctl (ports: Ports) arguments = run $"127.0.0.1:{ports.Etcd}" ("", arguments)

                let regatta arguments = Machine.runOrFail Build.regatta (arguments @ [ "--endpoints"; $"127.0.0.1:{leader.Clients}" ])

                for number, ports in List.indexed [ leader; sites.Follower ] do
                    etcdctl ports $"put key {number}" |> ignore
                    let directory = scratch.PathOf $"unpacked-{number}"
                    Machine.runOrFail "mkdir" [ directory ] |> ignore
                    let file = scratch.PathOf $"snapshot-{number}.db"
                    Expect.stringContains (etcdctl ports $"snapshot save {file}") "Snapshot saved" "etcdctl checks its length"
                    Machine.runOrFail "tar" [ "-xf"; file; "-C"; directory ] |> ignore
                    etcdctl ports "put key other" |> ignore
                    regatta [ "backup"; "restore"; directory; "--tables"; Launch.table; "--replace"; "--yes" ] |> ignore
                    Expect.equal (regatta [ "kv"; "get"; "key" ]) $"{number}\n" "what was saved"
                    // Revisions before the restore's history break are compacted; later ones can be read.
                    let regexMatch = Regex.Match(regatta [ "kv"; "put"; "mark"; "v" ], @"\d{13,14}").Value
                    etcdctl leader "put key later" |> ignore
                    Expect.equal (regatta [ "kv"; "get"; "key"; "--revision"; regexMatch ]) $"{number}\n" "an earlier revision"

                for target in 1..3 do
                    let all = String.concat "," [ for ports in sites.Leader -> $"127.0.0.1:{ports.Etcd}" ]
                    Expect.stringContains (run all ("", $"move-leader {target}")) "Leadership transferred" $"to node {target}"
            }))
            .GetAwaiter()
            .GetResult())

/// Such watches share their messages as far as they are equal.
let private together =
    testCase "watches of the same keys on several streams have their own ids and filters" (fun () ->
        (SharedSites.using (fun sites ->
            task {
                use client = new EtcdClient(sites.Leader.Head.Etcd)

                let requests =
                    [ for id, key in [ 5L, "a"; 7L, "a"; 9L, "b" ] do
                          Regatta.Protocol.Etcd.WatchCreateRequest(WatchId = id, Key = text key), [ key; key ]
                      let deletes = Regatta.Protocol.Etcd.WatchCreateRequest(WatchId = 11L, Key = text "a")
                      deletes.Filters.Add Regatta.Protocol.Etcd.WatchCreateRequest.Types.FilterType.Noput
                      deletes, [ "a" ] ]

                let streams = [ for _ in requests -> client.Watch.Watch() ]

                for stream, (request, _) in List.zip streams requests do
                    do! stream.RequestStream.WriteAsync(Regatta.Protocol.Etcd.WatchRequest(CreateRequest = request))
                    let! _ = stream.ResponseStream.MoveNext Threading.CancellationToken.None
                    Expect.isTrue stream.ResponseStream.Current.Created "it begins"

                for key in [ "a"; "b" ] do
                    let! _ = client.Kv.PutAsync(Regatta.Protocol.Etcd.PutRequest(Key = text key), options ()).ResponseAsync

                    let! _ =
                        client.Kv.DeleteRangeAsync(Regatta.Protocol.Etcd.DeleteRangeRequest(Key = text key), options ()).ResponseAsync

                    ()

                for stream, (request, keys) in List.zip streams requests do
                    let mutable actual = []

                    while actual.Length < keys.Length do
                        let! _ = stream.ResponseStream.MoveNext Threading.CancellationToken.None
                        let message = stream.ResponseStream.Current
                        Expect.equal message.WatchId request.WatchId "its id"
                        actual <- actual @ [ for event in message.Events -> event.Kv.Key.ToStringUtf8() ]

                    Expect.equal actual keys $"events of watch {request.WatchId}"
                    stream.Dispose()
            }))
            .GetAwaiter()
            .GetResult())

let private etcd3 =
    testCase "etcd3 for Node.js works, locks and elections included, at both sites" (fun () ->
        Machine.needsCommand "the client etcd3" "npm"
        use scratch = new TempDirectory()

        Machine.runOrFail "npm" [ "install"; "--silent"; "--no-fund"; "--no-audit"; "--prefix"; scratch.Path; "etcd3@1.1.2" ]
        |> ignore

        let script = Path.Combine(scratch.Path, "ordinary-use.js")
        File.Copy(Path.Combine(Build.repository, "tests/Regatta.EndToEnd.Tests/Api/Etcd/ordinary-use.js"), script)

        (withSites 1 (fun sites ->
            task {
                for ports in [ sites.Leader.Head; sites.Follower ] do
                    let result = Machine.run (System.TimeSpan.FromMinutes 2.) "node" [ script; $"127.0.0.1:{ports.Etcd}" ]
                    Expect.equal result.Out "done\n" $"{result.Error}"
            }))
            .GetAwaiter()
            .GetResult())

let private dotnetEtcd =
    atBothSites "dotnet-etcd works, locks and elections included, at both sites" (fun site _ ->
        task {
            let endpoint = site.Address

            use client =
                new dotnet_etcd.EtcdClient(
                    $"http://{endpoint}",
                    configureChannelOptions = (fun options -> options.Credentials <- Grpc.Core.ChannelCredentials.Insecure)
                )

            let! _ = client.PutAsync("dotnet/1", "a")
            let! value = client.GetValAsync "dotnet/1"
            Expect.equal value "a" "read again"
            let! lease = client.LeaseGrantAsync(Etcdserverpb.LeaseGrantRequest(TTL = 30L))
            let! locked = client.LockAsync(V3Lockpb.LockRequest(Name = Google.Protobuf.ByteString.CopyFromUtf8 "one", Lease = lease.ID))
            let! range = client.GetRangeAsync "one/"
            Expect.equal range.Kvs[0].Key locked.Key "the lock's key"
            let! _ = client.UnlockAsync(V3Lockpb.UnlockRequest(Key = locked.Key))
            let name = Google.Protobuf.ByteString.CopyFromUtf8 "boss"
            let! elected = client.CampaignAsync(V3Electionpb.CampaignRequest(Name = name, Lease = lease.ID, Value = name))
            let! leader = client.LeaderAsync(V3Electionpb.LeaderRequest(Name = name))
            Expect.equal leader.Kv.Key elected.Leader.Key "who is elected"
            let! _ = client.ResignAsync(V3Electionpb.ResignRequest(Leader = elected.Leader))
            let! _ = client.LeaseRevokeAsync(Etcdserverpb.LeaseRevokeRequest(ID = lease.ID))
            let! _ = client.DeleteRangeAsync "dotnet/"
            ()
        })

/// The other API of the same table.
let private past =
    testCase "regatta.v1 reads earlier revisions, too, at both sites" (fun () ->
        (withSites 1 (fun sites ->
            task {
                use leader = new Client(sites.Leader.Head.Clients, Launch.table)
                use follower = new Client(sites.Follower.Clients, Launch.table)
                let! first = leader.Put("a", "1")
                let! _ = leader.PutAll [ "a", "2"; "b", "3" ]
                let all = Google.Protobuf.ByteString.CopyFrom 0uy
                let table = Google.Protobuf.ByteString.CopyFromUtf8 Launch.table

                for client in [ follower; leader ] do
                    let read revision =
                        task {
                            let request = RangeRequest(Table = table, Key = all, RangeEnd = all, Revision = uint64 revision)
                            request.Consistency <- Consistency.Global
                            use call = client.Kv.RangeAsync(request, Servers.options ())
                            let! reply = call.ResponseAsync
                            Expect.isNull (call.GetTrailers().Get "regatta-staleness-ms") "how old it is says nothing about the node"

                            return
                                [ for pair in reply.Kvs -> pair.Key.ToStringUtf8(), pair.Value.ToStringUtf8() ],
                                int64 reply.Header.Revision
                        }

                    let! now = read (first + 1L)
                    Expect.equal now ([ "a", "2"; "b", "3" ], first + 1L) "the node waits for the revision"
                    let! before = read first
                    Expect.equal before ([ "a", "1" ], first) "as it was"
            }))
            .GetAwaiter()
            .GetResult())

let tests = testList "clients" [ Tier.medium etcdctl; Tier.medium snapshots; together; Tier.medium etcd3; dotnetEtcd; past ]
