namespace Regatta.Simulator

open System
open System.Collections.Generic
open Regatta.Chaos.Operators
open Regatta.Core
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Groups

/// Records the changes of roles and epochs as the events of tla/SiteEpochsTrace. It keeps the first write of each site after each new
/// epoch. It ends at the first thing that the specification lacks: a site with other disks, or a table that is replaced or erased.
type EpochTrace(fleet: Fleet, oracle: Oracle, emit: string -> unit) =
    let ids = fleet.Sites |> List.map _.Id
    let numberOf (id: Guid) = (List.sort ids |> List.findIndex ((=) id)) - (List.sort ids |> List.findIndex ((=) ids.Head))

    /// Forced epochs jump to the clock. Without the seconds before this run, they fit into TLC's integers.
    let skipped = RevisionClock.RevisionAt(fleet.World.Clock.GetUtcNow().AddHours -1.0) / RevisionClock.RevisionsPerSecond

    let show (epoch: SiteEpoch) =
        $"[number |-> {epoch.Number % skipped}, site |-> {numberOf epoch.Site}, by |-> {numberOf epoch.PromotedBy}]"

    let histories = Dictionary<ChainHash, string list>()
    let reached = Dictionary<Site * int64, int64>()
    let heard = HashSet<Site * SiteEpoch>()
    let writes = HashSet<Site * SiteEpoch * SiteEpoch>()
    let mutable table = 0L
    let mutable hasEnded = false

    let add (action: string) (site: Site) (history: string list) =
        emit $"""[action |-> "{action}", site |-> {numberOf site.Id}, history |-> <<{String.concat ", " history}>>]"""

    let relyOn (site: Site) (isUsable: SiteEpoch -> bool) =
        let known =
            [ for listener, epoch in heard do
                  if listener = site && isUsable epoch then epoch ]

        add "Hear" site (known |> List.sortWith (fun a b -> b.CompareTo a) |> List.truncate 1 |> List.map show)

    let record (site: Site) (entry: AppliedEntry) =
        let now, isCatalogue = entry.Store.Applied, entry.Table.GroupId = 1L
        let before = histories.GetValueOrDefault(entry.Before.Chain, [])

        let originate action change =
            histories[now.Chain] <- before @ [ change ]
            add action site histories[now.Chain]

        if histories.ContainsKey now.Chain then
            // Before a forced promotion a site learns epochs from the inventories of others.
            if now.Epoch.Number > 0L && oracle.Incidents.Contains((site, ForcedPromotion)) then
                heard.Add((site, now.Epoch)) |> ignore

            if histories[now.Chain] <> before then
                relyOn site (fun _ -> true)
                add (if isCatalogue then "PullCatalogue" else "PullTable") site histories[now.Chain]
        elif now.Epoch <> entry.Before.Epoch && isCatalogue then
            relyOn site (fun epoch -> now.Epoch.IsForced && epoch.Number < now.Epoch.Number)
            originate (if now.Epoch.IsForced then "Promote" else "Appoint") (show now.Epoch)
        elif now.Epoch <> entry.Before.Epoch then
            originate "Begin" (show now.Epoch)
        elif not isCatalogue && writes.Add((site, now.Epoch, oracle.LatestEpoch)) then
            originate "Write" $"[writer |-> {numberOf site.Id}, number |-> {writes.Count - 1}]"
        else
            histories[now.Chain] <- before

        if now.Epoch.Number > 0L then heard.Add((site, now.Epoch)) |> ignore

    let applied (site: Site) (entry: AppliedEntry) =
        let group, now = entry.Table.GroupId, entry.Store.Applied
        if table = 0L && entry.Table.Name = Layout.permanentTable then table <- group

        hasEnded <-
            hasEnded
            || not (List.contains site.Id ids)
            || oracle.HasIncident [ DisksRestored ]
            || (entry.Table.Name = Layout.permanentTable && (group <> table || entry.Store.IsErased))

        if not hasEnded && (group = 1L || group = table) && now.Index > reached.GetValueOrDefault((site, group), 0L) then
            reached[(site, group)] <- now.Index
            if now.Chain <> entry.Before.Chain then record site entry

    let logged (message: LoggedMessage) =
        let field name = (message.Fields |> Seq.find (fun one -> one.Key = name)).Value

        if message.Name = "SiteLeadership.RoleChanged" && "EpochAnnounced".Equals(field "Action") then
            heard.Add((message.Node.Site, SiteEpoch(unbox (field "Epoch"), unbox (field "Site"), unbox (field "By")))) |> ignore

    do
        add "Init" fleet.Sites.Head []
        fleet.Applied.Add(fun (node, entry) -> applied node.Site entry)
        fleet.World.Logged.Add logged

    static member Specification =
        { Name = "SiteEpochs"
          Actions = [ "Write"; "Begin"; "Promote"; "Appoint"; "Hear"; "PullCatalogue"; "PullTable" ]
          Record = fun fleet oracle emit -> EpochTrace(fleet, oracle, emit) |> ignore }
