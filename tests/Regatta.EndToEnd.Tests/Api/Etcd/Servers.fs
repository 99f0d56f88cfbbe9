/// Debian's etcd and a node of ours, side by side.
module Regatta.EndToEnd.Tests.Etcd.Servers

open System
open System.Diagnostics
open System.IO
open System.Threading.Tasks
open Grpc.Core
open Regatta.Protocol.Etcd
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

/// A client of etcd's API, as etcd's proto files make it.
type EtcdClient(port: int) =
    let channels = dial port None
    let invoker = channels.Current.Invoker
    member _.Address = $"127.0.0.1:{port}"
    member _.Kv = KV.KVClient invoker
    member _.Lease = Lease.LeaseClient invoker
    member _.Lock = Lock.LockClient invoker
    member _.Election = Election.ElectionClient invoker
    member _.Cluster = Cluster.ClusterClient invoker
    member _.Watch = Watch.WatchClient invoker
    member _.Maintenance = Maintenance.MaintenanceClient invoker

    interface IDisposable with
        member _.Dispose() = (channels :> IDisposable).Dispose()

let text (value: string) = Google.Protobuf.ByteString.CopyFromUtf8 value

let options () = CallOptions(deadline = deadlineIn (TimeSpan.FromSeconds 60.))

let until = Polling.until

/// The etcd that the tests compare with: the file that REGATTA_TEST_ETCD names, or else the installed one.
let etcdCommand = Environment.GetEnvironmentVariable "REGATTA_TEST_ETCD" |> Option.ofObj |> Option.defaultValue "etcd"

/// etcd in a process of its own, with its data in memory if the machine has such a directory: the tests compare answers, not speed.
type EtcdServer(ports: Ports, ?extraArgs: string list) =
    let root = if Directory.Exists "/dev/shm" then "/dev/shm" else Path.GetTempPath()
    let directory = Path.Combine(root, $"regatta-test-etcd-{Guid.NewGuid():N}")
    let clients, peers = $"http://127.0.0.1:{ports.Clients}", $"http://127.0.0.1:{ports.Raft}"

    let arguments =
        [ "--data-dir"
          directory
          "--listen-client-urls"
          clients
          "--advertise-client-urls"
          clients
          "--listen-peer-urls"
          peers
          "--initial-advertise-peer-urls"
          peers
          "--initial-cluster"
          $"default={peers}"
          "--log-level"
          "error"
          yield! defaultArg extraArgs [] ]

    let start = ProcessStartInfo(etcdCommand, arguments, RedirectStandardError = true, RedirectStandardOutput = true)
    let server = nonNull (Process.Start start)

    do
        server.BeginErrorReadLine()
        server.BeginOutputReadLine()

    /// Completes when it answers.
    member _.Ready(client: EtcdClient) =
        task {
            let mutable isReady = false

            while not isReady do
                if server.HasExited then failwith $"etcd ended with exit code {server.ExitCode}"

                try
                    let! _ = client.Maintenance.StatusAsync(StatusRequest(), options ()).ResponseAsync
                    isReady <- true
                with :? RpcException ->
                    do! Task.Delay 50
        }

    interface IDisposable with
        member _.Dispose() =
            server.Kill()
            server.WaitForExit()
            server.Dispose()
            Directory.Delete(directory, true)

/// Where our answers come from.
type SiteRole =
    | LeaderSite
    | FollowerSite

/// Runs a test with the addresses of an etcd and of a new node, at the leader site or at another one.
let sideBySideAt siteRole (body: string -> string -> Task<unit>) =
    withFleet InProcess (fun fleet ->
        task {
            Machine.needsCommand "comparing answers with etcd's" etcdCommand
            use etcdPorts = Ports.Take()
            use etcd = new EtcdServer(etcdPorts)
            use etcdClient = new EtcdClient(etcdPorts.Clients)
            let! leader = fleet.Leader()
            let! node = if siteRole = LeaderSite then Task.FromResult leader else fleet.Follower leader
            do! etcd.Ready etcdClient
            do! body $"127.0.0.1:{etcdPorts.Clients}" $"127.0.0.1:{node.Ports.Etcd}"
        })

/// The same with clients.
let sideBySide siteRole (body: EtcdClient -> EtcdClient -> Task<unit>) =
    let port (address: string) = int (address.Split(':')[1])

    sideBySideAt siteRole (fun etcdAddress regattaAddress ->
        task {
            use etcdClient = new EtcdClient(port etcdAddress)
            use regattaClient = new EtcdClient(port regattaAddress)
            do! body etcdClient regattaClient
        })
