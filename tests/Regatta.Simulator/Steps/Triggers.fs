namespace Regatta.Simulator

open System.Collections.Generic
open Regatta.Core
open Regatta.Protocol.Replication
open Regatta.Replication
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Networking

/// Recognizes the moments of a promotion or recovery from the calls between sites and from what nodes apply.
type Triggers(fleet: Fleet, oracle: Oracle) =
    /// See FilesRequest.call.
    static let snapshotOpen = 24u

    let scheduler = fleet.World.Scheduler
    let armed = List<Moment * int ref * (Site * Site -> unit)>()

    let occur (moment: Moment) (actor: Site) (peer: Site) =
        for awaited, skips, action in armed do
            if awaited = moment then
                if skips.Value = 0 then
                    fleet.Journal.Reach $"fault at {moment}"
                    scheduler.After(scheduler.Milliseconds(0.0, float (scheduler.Random.Next 3)), fun () -> action (actor, peer))

                skips.Value <- skips.Value - 1

    let answered (caller: Site, node: Node, call: AnsweredCall) =
        match call.Request, call.Reply with
        | :? InventoryRequest, _ -> occur InventoryAnswered caller node.Site
        | (:? FilesRequest as request), _ when request.Call = snapshotOpen && List.contains (request.Table.ToStringUtf8()) fleet.Tables ->
            occur SnapshotOpened caller node.Site
        | (:? VoteRequest as request), (:? VoteResponse as reply) when caller <> node.Site ->
            if request.Kind = VoteRequest.Types.Kind.Reserve then
                occur (if reply.Refusal = "" then LeaseReserved else VoteRefused) caller node.Site
            elif (CommandProtoMapper.FromProto request.Epoch: SiteEpoch).CompareTo oracle.LatestEpoch > 0 then
                occur EpochPromised caller node.Site
        | _ -> ()

    let committed (_, _, commit: Commit) =
        if (Seq.last oracle.Lineage.Segments).First = commit && commit.Parent.IsSome then
            occur (if commit.Table = Catalogue.name then EpochBegun else TableMarked) commit.Origin commit.Origin
        elif commit.Table = Catalogue.name && oracle.Incidents.Contains((commit.Origin, DisksRestored)) then
            occur EpochBegun commit.Origin commit.Origin

    do
        fleet.Answered.Add answered
        oracle.Lineage.Committed.Add committed

    /// The action gets the Actor and the Responder.
    member _.Arm(moment: Moment, skips: int, action: Site * Site -> unit) = armed.Add((moment, ref skips, action))

    member _.Disarm() = armed.Clear()
