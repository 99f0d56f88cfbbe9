/// Real Patroni and PostgreSQL, with a member at each of two sites.
module Regatta.EndToEnd.Tests.Etcd.PatroniTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.EndToEnd.Tests.Etcd.Servers
open Regatta.EndToEnd.Tests.Etcd.Site
open Regatta.EndToEnd.Tests.Etcd.ProgramTests

/// One Patroni with its PostgreSQL. `etcd` is its section etcd3.
type private PatroniMember(command: string list, name: string, etcd: string) =
    let scratch = new TempDirectory()
    let ports = Ports.Take()
    let api = $"127.0.0.1:{ports.Rest}"

    let settings =
        $"""
scope: test
name: {name}
etcd3: {{ {etcd} }}
restapi: {{ listen: "{api}", connect_address: "{api}" }}
bootstrap:
  dcs: {{ ttl: 30, loop_wait: 2, retry_timeout: 10 }}
  initdb: [ {{ auth: trust }}, no-sync ]
postgresql:
  listen: 127.0.0.1:{ports.Clients}
  connect_address: 127.0.0.1:{ports.Clients}
  data_dir: {scratch.PathOf "data"}
  pgpass: {scratch.PathOf "pgpass"}
  bin_dir: {Array.max (Directory.GetDirectories "/usr/lib/postgresql")}/bin
  basebackup: {{ checkpoint: fast }}
  parameters: {{ unix_socket_directories: "" }}
  authentication: {{ superuser: {{ username: postgres }}, replication: {{ username: replicator, password: secret }} }}
"""

    do Machine.runOrFail "chown" [ "postgres"; scratch.PathOf "" ] |> ignore

    // Patroni refuses to run as root.
    let user = [ "--reuid=postgres"; "--regid=postgres"; "--clear-groups" ]
    let patroni = new BackgroundProcess("setpriv", user @ command @ [ write scratch "patroni.yml" settings ])
    let logged (part: string) = patroni.Lines |> List.filter (fun line -> line.Contains(part, StringComparison.OrdinalIgnoreCase))

    member _.Sql(query: string) = output "psql" [ $"postgres://postgres@127.0.0.1:{ports.Clients}/postgres"; "-Atc"; query ]
    member _.Send(method: string, path: string, json: string) = fetch [ "-X"; method; $"http://{api}/{path}"; "-d"; json ] |> ignore
    member _.Shows(path: string, part: string) = patroni.WaitUntil(part, (fun () -> (fetch [ $"http://{api}/{path}" ]).Contains part))

    /// Waits for two more rounds of Patroni's loop in this role: "the leader" or "a secondary".
    member _.Is(role: string) =
        let rounds () = (logged $"no action. I am ({name}), {role}").Length
        let before = rounds ()
        patroni.WaitUntil($"{name} as {role}", (fun () -> rounds () >= before + 2))

    member this.Has(rows: string) =
        patroni.WaitUntil($"the rows {rows}", (fun () -> this.Sql "select array_agg(n order by n) from kept" = rows))

    member _.WasNeverDemoted() = Expect.isEmpty (logged "demot") (String.concat "\n" patroni.Lines)

    member _.Kill() =
        patroni.Kill()
        // PostgreSQL has left Patroni's process tree.
        let file = Path.Combine(scratch.PathOf "data", "postmaster.pid")

        if File.Exists file && Machine.signal 3 (int (File.ReadAllLines file).[0]) then
            (until "the end of PostgreSQL" (fun () -> not (File.Exists file))).GetAwaiter().GetResult()

    interface IDisposable with
        member this.Dispose() =
            this.Kill()

            for part in [ patroni :> IDisposable; ports; scratch ] do
                part.Dispose()

let private hosts (node: Ports) = $"hosts: '127.0.0.1:{node.Etcd}'"

/// Runs a test with a primary "a" and its replica "b", which have one row.
let private withMembers command (etcdOfA, etcdOfB) (body: PatroniMember -> PatroniMember -> Task<unit>) =
    task {
        use a = new PatroniMember(command, "a", etcdOfA)
        do! a.Is "the leader"
        use b = new PatroniMember(command, "b", etcdOfB)
        do! b.Is "a secondary"
        a.Sql "create table kept as select 1 as n" |> ignore
        do! b.Has "{1}"
        do! body a b
    }

let private killedPrimary command =
    withProcesses (1, 1) [] (fun sites ->
        withMembers command (hosts sites.Follower, hosts sites.Leader.Head) (fun a b ->
            task {
                a.Kill()
                do! b.Is "the leader"
                b.Sql "insert into kept values (2)" |> ignore
                do! b.Has "{1,2}"
            }))

/// The primary moves between sites and nodes, while both sites hold elections. It ends at the follower site.
let private elections (sites: Sites) (moveTo: Ports -> unit) (primary: PatroniMember) (replica: PatroniMember) =
    let survives (step: string) =
        task {
            do! primary.Is "the leader"
            primary.Send("PATCH", "config", $"""{{"step":"{step}"}}""")
            do! replica.Shows("config", step)
            do! replica.Is "a secondary"
            primary.WasNeverDemoted()
        }

    task {
        List.iter (moveLeader sites.Leader) [ 1; 2; 3; 1; 2; 3 ]
        do! survives "elections at the leader site"
        moveTo sites.Follower
        do! survives "a move to a site with a lower term"
        do! sites.Restart 2
        do! survives "a crash of the leader at the leader site"
        moveLeader sites.Followers 1
        moveTo sites.Followers[1]
        do! sites.Restart 3
        do! survives "a crash of the leader at the follower site"
    }

let private lostSite command =
    withProcesses (3, 3) [] (fun sites ->
        task {
            use balancer = new Relay()

            let moveTo (node: Ports) =
                balancer.ForwardTo(Some node.Etcd)
                balancer.ResetConnections()

            moveTo sites.Leader.Head

            do!
                withMembers command ($"proxy: '{balancer.Address}'", hosts sites.Leader.Head) (fun a b ->
                    task {
                        do! elections sites moveTo a b
                        a.Send("POST", "switchover", """{"leader":"a","candidate":"b"}""")
                        do! b.Is "the leader"
                        do! a.Is "a secondary"
                        b.Sql "insert into kept values (2)" |> ignore
                        do! a.Has "{1,2}"
                        b.Kill()

                        for node in List.take 3 sites.Nodes do
                            do! node.Process.Kill()

                        regatta sites.Follower [ "site"; "promote"; "--force"; "--old-leader-stopped"; "--accept-loss"; "--yes" ]
                        do! a.Is "the leader"
                        a.Sql "insert into kept values (3)" |> ignore
                        do! a.Has "{1,2,3}"
                    })
        })

let private ofVersion (version: string) (command: unit -> string list) =
    let test name body =
        Sites.test name (fun () ->
            Machine.needsRoot "Patroni, which runs as the user postgres,"
            List.iter (Machine.needsCommand name) [ "patroni"; "psql" ]
            body (command ()))

    testList
        version
        [ test "promotes the replica at the other site when the primary is killed" killedPrimary
          test "keeps its primary through elections, and fails over when the leader site is lost" lostSite ]

/// It runs with the libraries of Debian's package.
let private fromSource () =
    match Environment.GetEnvironmentVariable "REGATTA_TEST_PATRONI" with
    | null -> skiptest "left out: set REGATTA_TEST_PATRONI to a directory with the source of Patroni 4.1"
    | source -> [ "/usr/bin/python3"; Path.Combine(Path.GetFullPath source, "patroni.py") ]

let tests = testList "Patroni" [ ofVersion "from Debian" (fun () -> [ "patroni" ]); ofVersion "from source" fromSource ]
