/// The node under attack: a process with TLS, access rules, an audit log and the heap limit of a small container.
module Regatta.Scenario.Tests.Fuzzing.Target

open System
open System.IO
open System.Net.Http
open System.Net.Security
open System.Security.Cryptography.X509Certificates
open System.Text.RegularExpressions
open System.Threading.Tasks
open Regatta.Scenario.Tests.Fuzzing.Messages
open Regatta.Scenario.Tests.Fuzzing.Requests
open Regatta.Protocol
open Regatta.Security
open Regatta.Testing.Sites

let containerBytes = 192L <<< 20

/// What .NET derives from the container's limit.
let heapBytes = containerBytes / 4L * 3L

/// The directory of a cgroup with that limit. Without one, only the heap is limited.
let container = Environment.GetEnvironmentVariable "REGATTA_TEST_CGROUP" |> Option.ofObj

/// The first of these files of the cgroup that exists. Versions 1 and 2 name them differently.
let private readControl (names: string list) (cgroup: string) =
    File.ReadAllText(names |> List.map (fun name -> Path.Combine(cgroup, name)) |> List.find File.Exists)

let private oomKills () =
    match container |> Option.map (readControl [ "memory.events"; "memory.oom_control" ]) with
    | Some events -> int (Regex.Match(events, @"oom_kill (\d+)").Groups[1].Value)
    | None -> 0

let private limited () =
    match container with
    | None -> [ "env"; $"DOTNET_GCHeapHardLimit={heapBytes:x}" ]
    | Some cgroup when (readControl [ "memory.max"; "memory.limit_in_bytes" ] cgroup).Trim() = string containerBytes ->
        [ "sh"; "-c"; "echo $$ >\"$0/cgroup.procs\" && exec \"$@\""; cgroup ]
    | Some cgroup -> failwith $"set the memory limit of {cgroup} to {containerBytes}"

let wait (running: Task<'a>) = running.GetAwaiter().GetResult()

let private clients = [ "root"; "honest"; "reader"; "writer"; "planner" ]
let private sites = [ "edge"; "relay"; "standby" ]

/// Attackers know the tables `default` and `staged`. They do not know `honest`.
let private setUp =
    [ "access grant root * admin,read,write"
      "table create honest"
      "table create staged"
      "access grant honest honest read,write"
      "access grant reader * read"
      "access grant writer default read,write"
      "access grant planner staged* admin,read,write"
      "access grant group:edge * follow"
      "access grant group:relay * follow,forward"
      "access grant group:standby * follow,forward,promote"
      "kv put key value"
      "kv put -t honest large " + String('x', 500_000) ]

type Target(fleet: Fleet) =
    let mutable earlierKills = oomKills ()
    let file name = Path.Combine(fleet.Path "certs", name)

    let options =
        [ for option, name in [ "tls.cert", "127.0.0.1.crt"; "tls.key", "127.0.0.1.key"; "tls.ca", "ca.crt"; "audit.file", "audit" ] do
              yield! [ $"--{option}"; file name ]
          // A key's history reads the whole changelog. Its cost must not depend on how much earlier attacks have written.
          yield! [ "--changelog.max-bytes"; string (32 <<< 20) ] ]

    let node = fleet.LeaderSite(1, named "home" @ options @ [ "--tls.client-auth"; "false" ]).Head
    let asRoot line = node.Run $"""%s{line} --cacert {file "ca.crt"} --cert {file "root.crt"} --key {file "root.key"}"""

    do
        let home = "--site home --nodes 127.0.0.1 --clients " + String.concat "," clients
        let create arguments = regatta $"""certs create --dir {file ""} %s{arguments}"""
        wait (runAll create (home :: [ for site in sites -> $"--site {site} --nodes {site}" ]))
        File.WriteAllText(file "plan.yaml", "rings: [{ name: first, sites: [home] }, { name: rest }]")
        node.Prefix <- limited ()
        wait (node.Start())
        wait (runAll asRoot (setUp @ [ "release init staged --plan " + file "plan.yaml" ]))
        // A node opens its Raft port only if it expects another node. This one never comes.
        asRoot "node add 2=127.0.0.1:1" |> output |> wait |> ignore
        (new Net.Sockets.TcpClient("127.0.0.1", node.Ports.Raft)).Dispose()

    let tls caller () =
        let options = SslClientAuthenticationOptions(RemoteCertificateValidationCallback = fun _ _ _ _ -> true)

        if caller <> stranger then
            let certificate = X509Certificate2.CreateFromPemFile(file $"{caller}.crt", file $"{caller}.key")
            options.ClientCertificateContext <- SslStreamCertificateContext.Create(certificate, null, offline = true)

        options

    let connections =
        Map
            [ for caller in stranger :: clients @ sites ->
                  caller, new HttpClient(new SocketsHttpHandler(UseProxy = false, MaxResponseDrainSize = 0, SslOptions = tls caller ())) ]

    let numberOf port =
        match port with
        | Clients -> node.Ports.Clients
        | Port.Etcd -> node.Ports.Etcd
        | Port.Replication -> node.Ports.Replication
        | Rest -> node.Ports.Rest
        | Raft -> node.Ports.Raft

    member _.Process = node.Process

    /// Whether the program runs without a JIT compiler.
    member _.IsNative = not (File.Exists(node.Program + ".dll"))

    /// Counts child processes too, because Kubernetes would end the whole container.
    member _.OomKills = oomKills () - earlierKills

    member _.Restart() =
        wait (node.Start())
        earlierKills <- oomKills ()

    member _.Send(request: Request) = send connections[request.Caller] (tls request.Caller) (numberOf request.Port) request

    /// Reads a page of the HTTP port as the administrator.
    member _.Get(path: string) = wait (connections["root"].GetStringAsync(node.Rest + path))

    member _.Connect(caller: string) =
        let files = CertificateFiles(Certificate = file $"{caller}.crt", Key = file $"{caller}.key", Authorities = file "ca.crt")
        Regatta.Scenario.Tests.Inviting.connect node.Ports.Clients files

    /// Returns what a caller knows about a table.
    member target.Learn() =
        use channel = target.Connect "root"
        let tables = V1.Cluster.ClusterClient(channel.Current.Invoker).Status(V1.StatusRequest(), withTestTimeout ()).Tables

        fun caller table ->
            { Name = caller
              Table = table
              HistoryId = tables["default"].HistoryId.ToByteArray()
              Incarnation = tables["default"].Incarnation }

    interface IDisposable with
        member _.Dispose() = connections.Values |> Seq.iter _.Dispose()
