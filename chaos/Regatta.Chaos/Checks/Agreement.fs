/// After all faults: checks that all nodes of all sites have the same history and content.
module Regatta.Chaos.Agreement

open System
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Spec
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Chaos.Wait

/// Connections to all nodes, without faulty links.
type DirectClients(fleet: Fleet, table: string) =
    let clientsOf timeout = Map [ for nodeId in fleet.Topology.AllNodes -> nodeId, fleet.Client(nodeId, table, timeout) ]
    let clients = clientsOf defaultTimeout
    /// A paused node must not delay the requests to others.
    let statusClients = clientsOf (TimeSpan.FromSeconds 2.0)

    member _.Client nodeId = clients[nodeId]

    /// The node's status of the table; None: it does not have the table, or does not answer.
    member _.Status(nodeId: NodeId) =
        task {
            try
                let! status = statusClients[nodeId].Status()

                return
                    match status.Tables.TryGetValue table with
                    | true, tableStatus -> Some tableStatus
                    | _ -> None
            with :? RpcException ->
                return None
        }

    interface IDisposable with
        member _.Dispose() =
            for client in Seq.append clients.Values statusClients.Values do
                (client :> IDisposable).Dispose()

/// Every node must answer clients over the links that they have used all the time, with everything committed in its site, and with GLOBAL
/// reads everything committed anywhere.
let checkAvailability (connections: NodeConnections) (journal: Journal) (table: string) =
    task {
        let name, zero = ByteString.CopyFromUtf8 table, ByteString.CopyFrom 0uy

        let probe (nodeId: NodeId, consistency: Consistency) =
            until journal $"an answer of {NodeId.name nodeId} to its clients ({consistency})" (fun () ->
                task {
                    let request = RangeRequest(Table = name, Key = zero, RangeEnd = zero, CountOnly = true, Consistency = consistency)

                    let! _ =
                        KV
                            .KVClient(connections.Invoker nodeId)
                            .RangeAsync(request, deadline = Nullable(DateTime.UtcNow.AddSeconds 4.0))
                            .ResponseAsync

                    return Some()
                })

        let! _ =
            List.allPairs connections.Topology.AllNodes [ Consistency.Site; Consistency.Global ] |> List.map probe |> Task.WhenAll

        ()
    }

/// The leader site's final revision.
let waitForFinalRevision (fleet: Fleet) (direct: DirectClients) (journal: Journal) =
    let mutable before = None

    until journal "one revision on all nodes of the leader site" (fun () ->
        task {
            let! results = fleet.Topology.NodesOf 0 |> List.map direct.Status |> Task.WhenAll

            let states =
                results
                |> Seq.choose id
                |> Seq.map (fun status -> int64 status.Revision, status.ChainHash)
                |> Seq.distinct
                |> List.ofSeq

            match states |> List.groupBy fst |> List.tryFind (fun (_, same) -> same.Length > 1) with
            | Some(revision, _) -> journal.AddFinding $"nodes of the leader site have different histories at revision {revision}"
            | None -> ()

            let current =
                match states with
                | [ (revision, _) ] when Array.forall Option.isSome results -> Some revision
                | _ -> None

            let isStable = current.IsSome && current = before
            before <- current
            // Wait until no more writes are in flight.
            if not isStable then do! pause ()
            return if isStable then current else None
        })

/// Every node of every site must reach the revision, with the same chain hash and content.
let checkHashes (fleet: Fleet) (direct: DirectClients) (journal: Journal) (revision: Revision) =
    task {
        let waitForRevision (nodeId: NodeId) =
            until journal $"revision {revision} on {NodeId.name nodeId}" (fun () ->
                task {
                    let! status = direct.Status nodeId
                    return status |> Option.filter (fun status -> int64 status.Revision >= revision)
                })

        let! statuses = fleet.Topology.AllNodes |> List.map waitForRevision |> Task.WhenAll

        if Array.forall Option.isSome statuses then
            let hashes site =
                until journal $"hashes of the {NodeId.siteName site} site" (fun () ->
                    task {
                        let! reply = (direct.Client { Site = site; Node = 0 }).HashesAt revision

                        return
                            if
                                Seq.length reply.Nodes = fleet.Topology.NodesPerSite
                                && reply.Nodes |> Seq.forall (fun node -> node.Error = "")
                            then
                                Some [ for node in reply.Nodes -> node.Hash, node.ChainHash ]
                            else
                                None
                    })

            let! results = [ 0 .. fleet.Topology.Sites - 1 ] |> List.map hashes |> Task.WhenAll

            match results |> Seq.choose id |> Seq.concat |> Seq.distinct |> List.ofSeq with
            | []
            | [ _ ] -> ()
            | distinct ->
                journal.AddFinding $"the nodes of all sites have {distinct.Length} different contents or histories at revision {revision}"
    }

/// The content of the leader site's first node must follow from the history.
let checkContent (direct: DirectClients) (journal: Journal) (expected: State) =
    task {
        let! result =
            until journal "a dump of the table" (fun () ->
                task {
                    let! dump = (direct.Client { Site = 0; Node = 0 }).Dump()
                    return Some dump
                })

        match result with
        | Some dump when dump.Revision = expected.Revision ->
            let expectedKeys =
                [ for KeyValue(key, entry) in expected.Entries ->
                      Client.text key,
                      { Value = Client.text entry.Value
                        Created = entry.CreateRevision
                        Modified = entry.ModRevision
                        Version = entry.Version } ]

            if Map.toList dump.Keys <> expectedKeys then
                journal.AddFinding
                    $"at revision {dump.Revision} the table holds {dump.Keys.Count} keys that are not the {expectedKeys.Length} that its history leaves"
        | Some dump -> journal.AddFinding $"the table went on from revision {expected.Revision} to {dump.Revision} though nobody wrote"
        | None -> ()
    }

/// All nodes of all sites must have the same tables with equal histories, also those that were created and deleted during the faults. They
/// must match the acknowledged calls.
let checkTables (fleet: Fleet) (direct: DirectClients) (journal: Journal) (temporary: TemporaryTables) =
    task {
        let listTables (nodeId: NodeId) =
            task {
                let! status = (direct.Client nodeId).Status()

                return
                    [ for KeyValue(name, table) in status.Tables -> name, table.Revision, table.ChainHash ]
                    |> List.sortBy (fun (name, _, _) -> name)
            }

        // Nodes that have just started may all lag equally.
        let mutable mismatches = []

        let! agreed =
            until journal "the same tables with the same histories on all nodes, as they were acknowledged," (fun () ->
                task {
                    let! results = fleet.Topology.AllNodes |> List.map listTables |> Task.WhenAll
                    let isAgreed = (Array.distinct results).Length = 1

                    mismatches <-
                        if isAgreed then
                            temporary.FindMismatches(Map [ for name, revision, _ in results[0] -> name, int64 revision ])
                        else
                            []

                    return if isAgreed && mismatches.IsEmpty then Some() else None
                })

        if agreed.IsNone then List.iter journal.AddFinding mismatches
    }
