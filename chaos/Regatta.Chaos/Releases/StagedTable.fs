/// Creates, inspects and deletes the table of a run.
module Regatta.Chaos.Releases.StagedTable

open System.Threading.Tasks
open Grpc.Core
open Regatta.Chaos
open Regatta.Chaos.Operators
open Regatta.Protocol
open Regatta.Protocol.Channels

let releases (sites: RingSites) (node: NodeId) = V1Ext.Releases.ReleasesClient(sites.V1 node)

/// None if the table is not staged.
let status (sites: RingSites) (node: NodeId) =
    task {
        try
            let! status =
                (releases sites node).StatusAsync(V1Ext.ReleaseStatusRequest(Table = Flags.table), Calls.options "").ResponseAsync

            return Some status
        with :? RpcException as e when ErrorDetails.Of(e).Reason = ErrorReasons.TableNotStaged ->
            return None
    }

/// A release carries its number and version as its message, so it can be identified even if its start was not acknowledged.
let message (release: Release) = $"{release.Number}/{release.Version}"

let identify (status: V1Ext.ReleaseStatus) (id: int64) =
    match status.Releases |> Seq.tryFind (fun release -> release.Id = id) |> Option.map _.Message.Split('/') with
    | Some [| number; version |] -> { Number = int number; Version = int version }
    | _ -> ReleaseChecks.initial

/// The transaction that writes a version.
let transaction (table: string) (version: int) =
    let request = V1.TxnRequest(Table = Calls.bytes table)

    for key, value in Flags.writes version do
        match value with
        | Some value -> Mvcc.RequestOp(RequestPut = Mvcc.RequestOp.Types.Put(Key = Calls.bytes key, Value = Calls.bytes value))
        | None -> Mvcc.RequestOp(RequestDeleteRange = Mvcc.RequestOp.Types.DeleteRange(Key = Calls.bytes key))
        |> request.Success.Add

    request

/// Writes a version, and returns its revision.
let write (sites: RingSites) (node: NodeId) (table: string) (version: int) =
    task {
        let! reply = V1.KV.KVClient(sites.V1 node).TxnAsync(transaction table version, Calls.options "").ResponseAsync
        return int64 reply.Header.Revision
    }

let private list (sites: RingSites) (node: NodeId) (table: string) = V1Table(sites.Endpoint node, table, "").List V1.Consistency.Site

let private inspect (context: ReleaseContext) (node: NodeId) (ring: int) (table: string) =
    task {
        let startedAt = context.Recorder.Now
        let! listing = list context.Sites node table

        context.Recorder.RecordReading
            { context.Reading($"operator, of {table}", node, startedAt, SiteRead, listing) with
                Ring = ring }

        return listing
    }

/// Reads and records every ring by its own name, which does not depend on the alias.
let rings (context: ReleaseContext) (node: NodeId) = Task.WhenAll [ for ring in 0..2 -> inspect context node ring (Flags.ringTable ring) ]

/// Waits until each ring has the release that the status names, and all nodes agree with the leader site.
let converge (context: ReleaseContext) =
    let sites = context.Sites

    let view (node: NodeId) =
        task {
            let ring = context.Rings[node.Site]
            let! role = V1Ext.Site.SiteClient(sites.V1 node).FollowingAsync(V1Ext.FollowingRequest(), Calls.options "").ResponseAsync
            let! status = status sites node
            let! listings = rings context node
            let! alias = inspect context node ring Flags.table
            let! draft = list sites node Flags.draft

            let isConsistent (status: V1Ext.ReleaseStatus) =
                role.IsFollower = (node.Site <> sites.LeaderSite)
                && alias.Content = listings[ring].Content
                && (status.Rings, listings)
                   ||> Seq.forall2 (fun ring -> Flags.number Flags.versionKey >> (=) (identify status ring.Release).Version)

            return status |> Option.filter isConsistent |> Option.map (fun status -> listings, draft, List.ofSeq status.Log)
        }

    let agreed () =
        task {
            let startedAt = context.Recorder.Now
            let! expected = view sites.LeaderNodes.Head
            let mutable agreed = expected

            for node in List.except [ sites.LeaderNodes.Head ] (List.rev sites.Nodes) do
                if agreed.IsSome then
                    let! actual = view node
                    if actual <> expected then agreed <- None

            if agreed.IsSome then context.Recorder.RecordAction(Converged, startedAt, true)
            return Option.map ignore agreed
        }

    sites.WaitFor("agreement of all nodes on the status, the draft and the rings", agreed)

let private change (sites: RingSites) (what: string) (doneCode: StatusCode) (call: V1.Tables.TablesClient -> Task) =
    let attempt () =
        task {
            try
                do! call (V1.Tables.TablesClient(sites.V1 sites.LeaderNodes.Head))
            with :? RpcException as e when e.StatusCode = doneCode ->
                ()
        }

    sites.Retry(what, attempt)

let delete (sites: RingSites) (table: string) =
    change sites $"the deletion of {table}" StatusCode.NotFound (fun tables ->
        tables.DeleteAsync(V1.DeleteTableRequest(Name = table), Calls.withTimeout 10.0 "").ResponseAsync)

/// Replaces the table of the previous run, and waits until every node has version 0. The name stays, because it has the etcd port.
let recreate (sites: RingSites) =
    let leader = sites.LeaderNodes.Head

    let unstage () =
        task {
            match! status sites leader with
            | Some _ ->
                let request = V1Ext.RemoveReleasesRequest(Table = Flags.table, DiscardDraft = true)
                do! (releases sites leader).RemoveAsync(request, Calls.withTimeout 30.0 "").ResponseAsync :> Task
            | None -> ()
        }

    let arrived (revision: int64) () =
        task {
            let! listings = Task.WhenAll [ for node in sites.Nodes -> list sites node Flags.table ]
            return if listings |> Array.forall (fun listing -> listing.Revision >= revision) then Some() else None
        }

    task {
        do! sites.Retry("the removal of staged releases", unstage)
        do! delete sites Flags.table

        do!
            change sites "a new table" StatusCode.AlreadyExists (fun tables ->
                tables.CreateAsync(V1.CreateTableRequest(Name = Flags.table), Calls.withTimeout 30.0 "").ResponseAsync)

        let! revision = sites.Retry("the first write", fun () -> write sites leader Flags.table 0)
        do! sites.WaitFor("the new table on every node", arrived revision)
    }
