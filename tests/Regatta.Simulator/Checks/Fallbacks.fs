/// Checks what a promotion does with a restore or a replacement that it interrupts. See
/// docs/design/storage.md#a-promotion-during-a-restore.
module Regatta.Simulator.Fallbacks

open System
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Core
open Regatta.Protocol
open Regatta.Testing.Simulation

/// The Raft group from which all nodes of the site serve reads of a table, if they do.
let private findServedGroup (fleet: Fleet) (site: Site) (table: string) =
    let read (node: Node) =
        let endpoint = fleet.EndpointOf node
        let request = V1.RangeRequest(Table = Calls.bytes table, Key = Calls.bytes Layout.anchorKey)

        Calls.tryCall (fun () ->
            V1.KV.KVClient(endpoint.V1).RangeAsync(request, Calls.optionsFor endpoint fleet.Tokens.Admin).ResponseAsync)

    task {
        let! replies = Task.WhenAll(Seq.map read site.Nodes)
        return replies |> Seq.map (Option.map _.Header.ShardId) |> Seq.distinct |> Seq.tryExactlyOne |> Option.flatten
    }

/// A site that serves a table before and after its forced promotion must not be told to give that table up.
let private checkPromotion (fleet: Fleet) (command: Invocation) (table: string) (mayBeDeleted: string -> bool) =
    let before = findServedGroup fleet command.Site table

    let checkRefusal (errors: string) =
        task {
            let! after = findServedGroup fleet command.Site table
            let! earlier = before

            if after.IsSome && after = earlier && not (mayBeDeleted table) then
                fleet.Journal.Fail("fallback", $"{command.Site.Name} serves {table}, but is told to give it up: {errors}")
        }

    command.OnExit(fun outcome ->
        if outcome.Errors.Contains $"table {table} is missing: neither this site" then checkRefusal outcome.Errors |> ignore)

/// A site can still serve a table that was deleted since the sites last agreed. No promotion may fall back to that one.
let monitor (fleet: Fleet) (oracle: Oracle) =
    let deletedAt = Collections.Generic.Dictionary<string, float>()
    let mayBeDeleted table = deletedAt.TryFind table |> Option.exists (fun time -> oracle.AgreementAfter time = fleet.Journal.Seconds)

    fleet.Commands.Add(fun command ->
        for table in Layout.tables do
            if command.Line.StartsWith $"table delete {table} " then deletedAt[table] <- fleet.Journal.Seconds
            if command.IsForcedPromotion then checkPromotion fleet command table mayBeDeleted)

/// Describes a restore or replacement that began before the latest promotion, and that the leader site's catalogue still lists.
let findHalfDone (fleet: Fleet) (oracle: Oracle) =
    let promotion = oracle.Lineage.Promotions |> Seq.tryFind (fun commit -> commit.Epoch = oracle.LatestEpoch)

    let isLeftOver (table: string) (promotion: Commit) (catalogue: ITableStore) =
        use view = catalogue.OpenView()
        let mutable header = RecordHeader()
        let isListed = view.TryGetHeader(ReadOnlySpan(Text.Encoding.UTF8.GetBytes $"restore/{table}"), &header)
        isListed && header.ModRevision < promotion.Revision

    Layout.tables
    |> List.tryFind (fun table ->
        Option.map2 (isLeftOver table) promotion (fleet.Table(oracle.Leader.Nodes[0], Catalogue.name)) = Some true)
    |> Option.map (fun table -> $"{oracle.Leader.Name} keeps the hidden table of an interrupted restore of {table}")
