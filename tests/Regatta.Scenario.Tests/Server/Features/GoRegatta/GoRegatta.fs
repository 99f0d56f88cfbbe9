/// Runs the real Go Regatta, which REGATTA_TEST_GO_REGATTA names.
module Regatta.Scenario.Tests.GoRegatta

open System
open System.Diagnostics
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Security
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

[<Literal>]
let private ProgramVariable = "REGATTA_TEST_GO_REGATTA"

let private program () = nonNull (Environment.GetEnvironmentVariable ProgramVariable)

/// A test with nodes of its own, which is skipped without the program. A skip from within a task would count as a failure.
let drill (name: string) (body: Fleet -> Task<unit>) =
    match Environment.GetEnvironmentVariable ProgramVariable with
    | null
    | "" -> testCase name (fun () -> skiptest $"left out: {ProgramVariable} does not name the program of Go Regatta 0.5.2")
    | _ -> onRealNodes name body

/// Runs its command backup or restore.
let command (line: string) = Task.Run(fun () -> Machine.run testTimeout (program ()) (line.Split ' '))

/// Whether a call ends without an error.
let callSucceeds (call: unit -> Task) =
    task {
        try
            do! call ()
            return true
        with :? RpcException ->
            return false
    }

/// A cluster of one node, on loopback. `role` is leader or follower. With certificates all its connections have TLS.
type GoNode(role: string, ?tls: CertificateFiles * CertificateStore) =
    let path = program ()
    let scratch = new TempDirectory()
    let ports = Ports.Take()
    let log = new OutputBuffer()
    let mutable running: Process option = None
    let mutable channels = None

    let scheme = if tls.IsSome then "https" else "http"

    let arguments =
        [ role
          $"--api.address={scheme}://127.0.0.1:{ports.Clients}"
          $"--rest.address=http://127.0.0.1:{ports.Rest}"
          $"--raft.address=127.0.0.1:{ports.Raft}"
          $"--raft.initial-members=1=127.0.0.1:{ports.Raft}"
          $"--memberlist.address=127.0.0.1:{ports.Etcd}"
          $"""--raft.node-host-dir={scratch.PathOf "raft"}"""
          $"""--raft.state-machine-dir={scratch.PathOf "state"}"""
          if role = "leader" then
              $"--replication.address={scheme}://127.0.0.1:{ports.Replication}"
          else
              yield! [ "--replication.poll-interval=50ms"; "--replication.reconcile-interval=300ms"; "--replication.lease-interval=1s" ]
          for files, _ in Option.toList tls do
              $"--replication.ca-filename={files.Authorities}"
              if role = "leader" then "--replication.client-cert-auth"

              for port in [ "api"; "replication" ] do
                  yield! [ $"--{port}.cert-filename={files.Certificate}"; $"--{port}.key-filename={files.Key}" ] ]

    member _.Ports = ports
    member _.AddressForSites = $"{scheme}://127.0.0.1:{ports.Replication}"
    member _.V1 = (fst channels.Value: Regatta.Protocol.Channels.ChannelSet).Current.Invoker
    member _.Replication = (snd channels.Value: Regatta.Protocol.Channels.ChannelSet).Current.Invoker

    /// Completes when it answers.
    member node.Start(extraArgs: string list) =
        task {
            let start = ProcessStartInfo(path, arguments @ extraArgs, RedirectStandardOutput = true, RedirectStandardError = true)
            start.WorkingDirectory <- scratch.Path
            start.Environment["TMPDIR"] <- scratch.Path
            let started = nonNull (Process.Start start)
            running <- Some started
            started.OutputDataReceived.Add(fun line -> log.WriteLine line.Data)
            started.ErrorDataReceived.Add(fun line -> log.WriteLine line.Data)
            started.BeginOutputReadLine()
            started.BeginErrorReadLine()

            if channels.IsNone then
                channels <- Some(Channels.create ports.Clients (Option.map snd tls), Channels.create ports.Replication None)

            do!
                until "Go Regatta answers" (fun () ->
                    if started.HasExited then failtest $"Go Regatta has ended: {log}"

                    callSucceeds (fun () ->
                        V1.Tables.TablesClient(node.V1).ListAsync(V1.ListTablesRequest(), withTestTimeout ()).ResponseAsync))
        }

    /// Completes when the table can be used.
    member node.Create(table: string) =
        task {
            let create () : Task =
                V1.Tables.TablesClient(node.V1).CreateAsync(V1.CreateTableRequest(Name = table), withTestTimeout ()).ResponseAsync

            let read = V1.RangeRequest(Table = bytes table, Key = bytes "any", Linearizable = true)
            // It refuses calls while the Raft shard has no leader.
            do! until $"Go Regatta creates {table}" (fun () -> callSucceeds create)
            do! until $"{table} has a leader" (fun () -> callSucceeds (fun () -> V1.KV.KVClient(node.V1).RangeAsync(read).ResponseAsync))
        }

    member node.Delete(table: string) : Task =
        V1.Tables.TablesClient(node.V1).DeleteAsync(V1.DeleteTableRequest(Name = table), withTestTimeout ()).ResponseAsync

    member _.Kill() =
        for started in Option.toList running do
            started.Kill()
            started.WaitForExit()
            started.Dispose()

        running <- None

    interface IDisposable with
        member node.Dispose() =
            node.Kill()

            for api, replication in Option.toList channels do
                api.Dispose()
                replication.Dispose()

            (ports :> IDisposable).Dispose()
            (scratch :> IDisposable).Dispose()
