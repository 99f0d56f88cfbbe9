namespace Regatta.Simulator

open System
open System.Collections.Generic
open Regatta.Core
open Regatta.Testing.Simulation

module Tla =
    let bool (value: bool) = if value then "TRUE" else "FALSE"

/// What one node had at some moment.
[<NoComparison; NoEquality>]
type NodeView =
    {
        Node: Node
        Site: Guid
        IsAlone: bool
        Catalogue: Commit option
        Table: Commit option
        /// The latest epoch that it has heard of or applied.
        Latest: SiteEpoch
        /// Its clock, as a revision.
        Now: int64
        Seconds: float
    }

    member view.Applied = view.Catalogue |> Option.fold (fun _ commit -> commit.Epoch) (SiteEpoch())

/// What the events so far have told the specification about one site.
type private SiteModel() =
    member val Node = 1L with get, set
    member val Catalogue: Commit list = [] with get, set
    member val Table: Commit list = [] with get, set
    /// By node.
    member val Announced = Dictionary<int64, SiteEpoch>()

/// Writes the events of tla/SiteRecoveryTrace. Before each one, it brings the specification's site up to the view of the node that acts.
type RecoveryEvents(histories: RecoveryHistories, emit: string -> unit) =
    let models = Dictionary<Guid, SiteModel>()

    let modelOf (site: Guid) =
        models.TryAdd(site, SiteModel()) |> ignore
        models[site]

    let write (view: NodeView) (action: string) (kind: string) (fields: string list) =
        let all = $"action |-> \"{action}\"" :: $"kind |-> \"{kind}\"" :: $"site |-> {histories.Site view.Site}" :: fields
        emit $"""(* %.3f{view.Seconds} {view.Node.Name} *) [{String.concat ", " all}]"""

    let isPrefix (a: Commit list) (b: Commit list) = a = List.truncate a.Length b

    let hear (view: NodeView) =
        let announced = (modelOf view.Site).Announced
        let isNews (known: SiteEpoch) = view.Latest.CompareTo known > 0

        if isNews view.Applied && isNews (announced.GetValueOrDefault(view.Node.Id, SiteEpoch())) then
            announced[view.Node.Id] <- view.Latest
            write view "Gossip" "" [ $"epoch |-> {histories.Epoch view.Latest}" ]

    /// `pull`: the action that has brought new changes; None if the specification has none for them.
    let update (view: NodeView) (pull: string option) =
        let model = modelOf view.Site
        let catalogue, table = histories.HistoryOf view.Catalogue, histories.HistoryOf view.Table

        let edits =
            [ $"catalogue |-> {histories.Edit(model.Catalogue, catalogue)}"; $"table |-> {histories.Edit(model.Table, table)}" ]

        let hasChanged = catalogue <> model.Catalogue || table <> model.Table
        let hasGoneBack before after = before <> after && isPrefix after before
        let isPull = pull.IsSome && not (hasGoneBack model.Catalogue catalogue || hasGoneBack model.Table table)

        if model.Node <> view.Node.Id then
            write view "SwitchNode" "" ($"from |-> {model.Node}" :: $"to |-> {view.Node.Id}" :: edits)
        elif hasChanged && view.IsAlone && isPull then
            hear view
            let hasDiscarded = not (isPrefix model.Catalogue catalogue && isPrefix model.Table table)
            write view pull.Value (if hasDiscarded then "discards changes" else "") edits
        elif hasChanged then
            write view "Load" (if view.IsAlone then "repaired, erased or adopted" else "one of several nodes") edits

        model.Node <- view.Node.Id
        model.Catalogue <- catalogue
        model.Table <- table
        hear view

    member _.Update(view: NodeView, pull: string option) = update view pull

    member _.Write(view: NodeView, action: string, kind: string, fields: string list) = write view action kind fields

    /// An event that appends a change to the site's catalogue or table.
    member _.Append(view: NodeView, commit: Commit, fields: string list) =
        let model = modelOf view.Site

        write
            view
            "Apply"
            (if commit.Table = Catalogue.name then "catalogue" else "table")
            ($"change |-> {histories.Change commit}" :: fields)

        if commit.Table = Catalogue.name then
            model.Catalogue <- model.Catalogue @ [ commit ]
        else
            model.Table <- model.Table @ [ commit ]

    member _.LoseData(view: NodeView, formerId: Guid, loss: string, fields: string list) =
        let catalogue, table = histories.HistoryOf view.Catalogue, histories.HistoryOf view.Table
        models[view.Site] <- SiteModel(Node = view.Node.Id, Catalogue = catalogue, Table = table)
        let data = [ $"catalogue |-> {histories.Changes catalogue}"; $"table |-> {histories.Changes table}" ]
        write view "LoseData" loss ($"was |-> {histories.Site formerId}" :: data @ fields)
