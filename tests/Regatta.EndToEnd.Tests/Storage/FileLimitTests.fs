/// Tests of nodes with a low limit of open files (ulimit -n).
module Regatta.EndToEnd.Tests.FileLimitTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private fileLimitPrefix (limit: int) = [ "prlimit"; $"--nofile={limit}:{limit}" ]
let private withFileLimit limit (start: NodeStartInfo) = { start with Prefix = fileLimitPrefix limit }
let private openFiles (node: NodeProcess) = Directory.GetFileSystemEntries($"/proc/{node.Id}/fd").Length

/// A node that has as many tables as it can open is not ready, and serves them.
let private waitUntilServing (node: NodeProcess) =
    task {
        match! node.WaitForStartup(fun text -> text.Contains("is not open on node 1", StringComparison.Ordinal)) with
        | NotReady text -> Expect.stringContains text "ulimit -n" "what to do"
        | Ready
        | Ended -> node.Fail "the node was to serve some of its tables and to say so"
    }

/// Creates tables until the node refuses one; their names.
let private fill (client: Client) =
    let rec go (names: string list) =
        task {
            let name = $"table-{names.Length}"

            try
                let! _ = client.Tables.CreateAsync(CreateTableRequest(Name = name)).ResponseAsync
                return! go (name :: names)
            with :? RpcException as refusal ->
                Expect.equal refusal.StatusCode StatusCode.FailedPrecondition "its code"
                Expect.stringContains refusal.Status.Detail "Raise the limit of open files (ulimit -n" "what to do"
                return List.rev names
        }

    go []

let private writeAll (ports: Ports) names value =
    task {
        for name in names do
            use table = new Client(ports.Clients, name, TimeSpan.FromSeconds 30.0)
            let! _ = table.Put("key", value)
            ()
    }

let private atItsLimit =
    taskCase "a node refuses a table above its limit, never runs out of open files, and always starts" (fun () ->
        task {
            Machine.needsCommand "a limit of open files" "prlimit"
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            use client = Rounds.client ports
            let limit = 700
            let start = Launch.leader (scratch.PathOf "data") ports []
            let mutable names = []

            // Each stop flushes every table into further files.
            for pass in 1..3 do
                use! node = Rounds.startReady (withFileLimit limit start)

                if pass = 1 then
                    let! created = fill client
                    names <- created

                do! writeAll ports names $"value-{pass}"
                Expect.isLessThan (openFiles node) limit "open files"
                let! code = node.Terminate(TimeSpan.FromSeconds 60.0)
                Expect.equal code 0 $"the exit code; the node printed:\n{node.Output}"

            Expect.isGreaterThan names.Length 5 "tables within the limit"

            do!
                task {
                    use node = NodeProcess.Start(withFileLimit 550 start)
                    do! waitUntilServing node
                    let! _ = client.Put("key", "within a lower limit")
                    ()
                }

            use! _ = Rounds.startReady start

            for name in names do
                use table = new Client(ports.Clients, name, TimeSpan.FromSeconds 30.0)
                let! _, stored = table.Get("key", true)
                Expect.equal (stored |> Option.map _.Value) (Some "value-3") $"{name} without a limit"
        })

let private manyTables =
    longTaskCase "with limits.max-tables a node has 2,000 tables within 20,000 open files, and their leases end" (fun () ->
        task {
            Machine.needsCommand "a limit of open files" "prlimit"
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            use client = Rounds.client ports
            let start = withFileLimit 20_000 (Launch.leader (scratch.PathOf "data") ports [ "--limits.max-tables"; "2000" ])
            use! first = Rounds.startReady start
            let! names = fill client
            Expect.equal names.Length 1999 "tables beside the first one"
            do! writeAll ports names "value"
            let! _ = first.Terminate(TimeSpan.FromMinutes 3.0)
            use! node = Rounds.startReady start
            use all = new Regatta.Client.RegattaClient(Regatta.Client.ClientOptions.Of $"127.0.0.1:{ports.Clients}")
            use timeout = new Threading.CancellationTokenSource(TimeSpan.FromMinutes 5.0)

            for name in names do
                let! stored = all.Table(name).GetAsync("key", timeout.Token)
                Expect.equal (nonNull stored).Text "value" name
                do! all.Leases.GrantAsync(name, 2L, timeout.Token) :> Task

            for name in names do
                let mutable remaining = 1

                while remaining > 0 do
                    let! leases = all.Leases.ListAsync(name, timeout.Token)
                    remaining <- leases.Count

            Report.record $"a node with 2,000 tables has {openFiles node} open files"
            Expect.isLessThan (openFiles node) 19_000 "open files, with room for connections"
        })

let private follower =
    onProcesses "a node of a follower site stays up when the leader site has more tables than it can open" (fun fleet ->
        task {
            Machine.needsCommand "a limit of open files" "prlimit"
            let! leader = fleet.Leader()
            use client = Rounds.client leader.Ports

            for number in 1..8 do
                let! _ = client.Tables.CreateAsync(CreateTableRequest(Name = $"table-{number}")).ResponseAsync
                ()

            let! revision = client.Put("key", "value")
            let node = fleet.FollowerSite([ leader ], 1, withoutEtcd).Head
            node.Prefix <- fileLimitPrefix 500
            node.Launch()
            do! waitUntilServing node.Process
            use reader = Rounds.client node.Ports
            do! reader.WaitForRevision revision
            let! _, stored = reader.Get("key", false)
            Expect.equal (stored |> Option.map _.Value) (Some "value") "the first table follows"
            Expect.isFalse node.Process.HasExited "the node runs"
        })

let tests = testList "limit of open files" [ atItsLimit; manyTables; follower ]
