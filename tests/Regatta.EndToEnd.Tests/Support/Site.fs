namespace Regatta.EndToEnd.Tests

open System
open System.Diagnostics
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Security
open Regatta.Testing
open Regatta.Testing.Tables
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

/// A fleet's site of three nodes, with clients and checks. Nodes are numbered from 0 here; their ids are one higher. At the end all traces
/// of the nodes' groups are checked against the specification. By default it is a leader site, and each node has a process.
type Site
    (
        options: string list,
        ?upstreamOf: int -> string,
        ?optionsOf: int -> string list,
        ?certificates: CertificateStore,
        ?hosting: NodeHosting
    ) =
    static let size = 3

    /// A long timeout for all nodes to reach the same state.
    static let timeout = TimeSpan.FromSeconds 120.0

    let fleet = Fleet.Real(defaultArg hosting OwnProcesses)
    let options = withoutEtcd @ options
    let nodes = if upstreamOf.IsSome then fleet.Site("follower", size, options) else fleet.LeaderSite(size, options)
    let ports = nodes |> List.map _.Ports
    let traces = new TempDirectory()
    let mutable isTraced = true
    let mutable wasReady = false

    let clients =
        Array.init size (fun index ->
            new Client(ports[index].Clients, Launch.table, TimeSpan.FromSeconds 5.0, ?certificates = certificates))

    let statusOf index =
        task {
            try
                let! status = clients[index].Status()

                return
                    match status.Tables.TryGetValue Launch.table with
                    | true, table -> Some table
                    | false, _ -> None
            with :? RpcException ->
                return None
        }

    static member All = List.init size id

    /// The other nodes.
    static member Except(index: int) = Site.All |> List.except [ index ]

    member _.Nodes = nodes
    member _.Node(index: int) = nodes[index].Process
    member _.Data(index: int) = nodes[index].Data
    member _.Clients = clients
    member _.Port(index: int) = ports[index].Clients
    member _.Rest(index: int) = ports[index].Rest

    /// The tables that a node serves, by name; none while it does not answer.
    member _.Tables(index: int) =
        task {
            try
                let! status = clients[index].Status()
                return status.Tables.Keys |> Seq.sort |> List.ofSeq
            with :? RpcException ->
                return []
        }

    /// A node's status of the table; None if it does not answer.
    member _.Status(index: int) = statusOf index

    member site.Fail(description: string) : 'a =
        let outputs = nodes |> List.mapi (fun index node -> $"--- node {index + 1} printed last:{Environment.NewLine}{node.Log}")
        failtest (String.concat Environment.NewLine (Seq.append [ $"{description} (seed {Seed.current})" ] outputs))

    /// Starts a node that does not run, and returns at once.
    member _.Start(index: int) =
        nodes[index].Launch
            [ if upstreamOf.IsSome then yield! [ "--replication.leader-address"; upstreamOf.Value index ]
              if optionsOf.IsSome then yield! optionsOf.Value index
              if isTraced then yield! [ "--raft.trace-dir"; traces.Path ] ]

    /// The nodes' traces; None after they have ended.
    member _.CurrentTraces = if isTraced then Some(Traces.read traces.Path) else None

    /// No traces during measurements, which they would slow down, and for restored copies of disks, which the specification does not cover.
    member _.EndTraces() =
        if isTraced then
            isTraced <- false
            let traceSummary = Traces.verify (Traces.read traces.Path)

            if wasReady then
                Expect.isGreaterThan traceSummary.Elections 0 "elections in the traces of a site that was ready"

                Report.record (Traces.summary traceSummary)

    /// Waits until every node accepts writes; fails if one exits.
    member _.WaitUntilReady() =
        task {
            for node in nodes do
                do! node.WaitForReady()

            wasReady <- true
        }

    member site.StartAll() =
        task {
            Site.All |> List.iter site.Start
            do! site.WaitUntilReady()
        }

    /// kill -9 of these nodes at once, and waits until they are gone.
    member site.Kill(indexes: int list) =
        task {
            let! _ = indexes |> List.map (fun index -> task { do! site.Node(index).Kill() }) |> Task.WhenAll
            ()
        }

    /// The leader of the table, as reported by the nodes with the highest term.
    member site.Leader() =
        task {
            let stopwatch = Stopwatch.StartNew()
            let mutable leader = None

            while Option.isNone leader do
                let! answers = Site.All |> List.map statusOf |> Task.WhenAll

                leader <-
                    answers
                    |> Seq.choose id
                    |> Seq.sortByDescending _.RaftTerm
                    |> Seq.tryHead
                    |> Option.map (fun status -> int status.Leader - 1)
                    |> Option.filter (fun index -> index >= 0)

                if leader.IsNone then
                    if stopwatch.Elapsed > timeout then site.Fail $"no node knew a leader within {timeout}"

                    do! Task.Delay(Readers.retryDelay, TimeProvider.System)

            return leader.Value
        }

    /// Waits until all nodes have the same revision, checks that their chain hashes are equal, and returns it.
    member site.WaitForAgreement() =
        task {
            let stopwatch = Stopwatch.StartNew()
            let mutable agreed = None

            while Option.isNone agreed do
                let! answers = Site.All |> List.map statusOf |> Task.WhenAll
                let statuses = answers |> Seq.choose id |> List.ofSeq

                let hashes =
                    statuses |> List.groupBy _.Revision |> List.map (fun (revision, same) -> revision, same |> List.map _.ChainHash)

                match hashes |> List.filter (fun (_, hashes) -> (List.distinct hashes).Length > 1) with
                | (revision, _) :: _ -> site.Fail $"nodes have different histories at revision {revision}: %A{statuses}"
                | [] -> ()

                match hashes with
                | [ revision, all ] when all.Length = size -> agreed <- Some(int64 revision)
                | _ ->
                    if stopwatch.Elapsed > timeout then site.Fail $"the nodes did not reach one revision within {timeout}: %A{statuses}"

                    do! Task.Delay(Readers.retryDelay, TimeProvider.System)

            return agreed.Value
        }

    /// Workers for all nodes. After a failed call, every other worker returns to its node when that serves a linearizable read, and the
    /// others continue at the next node that does. So with six workers or more every running node has writers.
    member _.Access(workers: int) =
        let positions = Array.init workers (fun worker -> worker % size)

        let serves index =
            task {
                try
                    let! _ = clients[index].Get("nobody's", true)
                    return true
                with :? RpcException ->
                    return false
            }

        let moveOn worker (stop: CancellationToken) : Task =
            task {
                let mutable isRunning = true

                while isRunning && not stop.IsCancellationRequested do
                    if worker % 2 = 1 then positions[worker] <- (positions[worker] + 1) % size

                    let! isServed = serves positions[worker]
                    isRunning <- not isServed

                    if isRunning then do! Task.Delay(Readers.retryDelay, TimeProvider.System)
            }

        { Client = fun worker -> clients[positions[worker]]
          ContinuesAfterFailure = true
          FailOver = moveOn }

    /// No node runs any more.
    member _.StopAll() = Task.WhenAll([ for node in nodes -> node.Stop() :> Task ]).GetAwaiter().GetResult()

    interface IDisposable with
        member site.Dispose() =
            clients |> Array.iter (fun client -> (client :> IDisposable).Dispose())
            (fleet :> IDisposable).Dispose()
            use _ = traces
            AsyncDisposal.check site.EndTraces
