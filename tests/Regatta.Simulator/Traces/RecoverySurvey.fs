namespace Regatta.Simulator

open System
open System.Collections.Generic
open Regatta.Protocol.Replication
open Regatta.Testing.Simulation

/// What a node has told a starting node.
[<NoComparison; NoEquality>]
type private SurveyAnswer =
    {
        View: NodeView
        IsInventory: bool
        /// Some revision of the inventory is higher than at the starting node. The specification has only one table.
        HasHigherRevision: bool
    }

/// Pairs the responses that one starting process has noted with what the other nodes had when they answered.
type RecoverySurvey(asker: Node, histories: RecoveryHistories) =
    let answersByAddress = Dictionary<string, SurveyAnswer>()
    let asked = HashSet<Guid>()

    /// For each site and node: the last response that is in the trace, and its epoch.
    let recorded = Dictionary<string, string>()

    let mutable eventCount = 0

    let isNew (subject: string) (response: string) (view: NodeView) =
        let before = recorded.TryFind subject
        recorded[subject] <- $"{response} {view.Applied}"
        before <> Some recorded[subject]

    /// The response of a site, from those of its nodes.
    let merge (inputs: StartupInputs) (nodes: SurveyedNode list) =
        let count response = nodes |> List.filter (fun node -> node.Response = response) |> List.length
        let hasMajority = 2 * count "Silent" < nodes.Length

        if count "Refusal" > 0 then "Refusal"
        elif count "Ahead" > 0 && (hasMajority || inputs.HasTimedOut) then "Ahead"
        elif hasMajority then "Consent"
        else "Silent"

    let showInventory (view: NodeView) =
        let changes = histories.HistoryOf >> histories.Changes
        let latest = if view.Latest.CompareTo view.Applied > 0 then view.Latest else view.Applied
        $"[latest |-> {histories.Epoch latest}, catalogue |-> {changes view.Catalogue}, table |-> {changes view.Table}]"

    let show (response: string, answer: SurveyAnswer option) =
        let remote = answer |> Option.fold (fun _ found -> showInventory found.View) ""
        let isListed, isHigher = Tla.bool (Option.exists _.IsInventory answer), Tla.bool (Option.exists _.HasHigherRevision answer)
        $"[response |-> \"{response}\", remote |-> {{{remote}}}, isListed |-> {isListed}, hasHigherRevision |-> {isHigher}]"

    member _.EventCount = eventCount

    member _.Asks(site: Guid) = asked.Contains site

    member _.AddInventory(remote: NodeView, inventory: InventoryResponse) =
        let revisionOf groupId = asker.StateOf groupId |> Option.ofNullable |> Option.fold (fun _ state -> uint64 state.Revision) 0UL
        let isHigher (row: InventoryTable) = row.Revision > revisionOf (RecoveryProbe.GroupIdOf(int64 row.Incarnation))
        let hasHigher = inventory.Catalogue.Revision > revisionOf 1L || Seq.exists isHigher inventory.Tables
        answersByAddress[remote.Node.AddressForSites] <- { View = remote; IsInventory = true; HasHigherRevision = hasHigher }

    /// A node that refuses its inventory can still answer this.
    member _.AddGossip(remote: NodeView) =
        if not (answersByAddress.TryFind remote.Node.AddressForSites |> Option.exists _.IsInventory) then
            answersByAddress[remote.Node.AddressForSites] <- { View = remote; IsInventory = false; HasHigherRevision = false }

    /// The kind and the fields of the event "Survey" for one site, unless its responses are in the trace already.
    member _.TakeEvent(view: NodeView, inputs: StartupInputs, site: Guid, nodes: SurveyedNode list) =
        let response = merge inputs nodes
        let responders = nodes |> List.filter (fun node -> node.Response <> "Silent")
        let fresh = responders |> List.filter (fun node -> isNew $"{site} {node.Address}" node.Response view)

        let answers =
            [ for node in fresh do
                  if node.Response <> "Refusal" then node.Response, answersByAddress.TryFind node.Address ]

        histories.AddSite site
        asked.Add site |> ignore

        for answer in List.choose snd answers do
            List.choose id [ answer.View.Table; view.Table ] |> List.iter histories.Choose

        let fields () = [ $"other |-> {histories.Site site}"; $"""answers |-> <<{String.Join(", ", Seq.map show answers)}>>""" ]
        let hasChanged = not responders.IsEmpty && isNew (string site) response view

        if hasChanged || not fresh.IsEmpty then
            eventCount <- eventCount + 1
            Some(response, fields)
        else
            None
