namespace Regatta.Simulator

open System.Collections.Generic
open System.Text.RegularExpressions
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Core

/// The operator's work with witnesses, and the check of their guarantee.
type Witnesses(fleet: Fleet, oracle: Oracle) =
    /// Only these steps take a witness's vote away for good.
    static let destructive = set [ "Recover"; "Rebuild"; "RollBack"; "Retire"; "Distrust" ]

    let journal, history = fleet.Journal, fleet.Journal.History
    let epochs = Dictionary<string * int64, SiteEpoch>()

    /// While the guarantee holds.
    let mutable guarded: Period option = None

    /// The status, if it says that the witnesses keep the leader site from leading.
    let complaint () =
        task {
            let! status = fleet.Run(oracle.Leaders.Head, "status --all")
            let complains = Regex "no majority of its witnesses|(reach|from) a majority of the witnesses|a witness has already voted"
            return Some status.Output |> Option.filter complains.IsMatch
        }

    let name (choice: int) =
        let others = fleet.Sites |> List.filter (fun site -> site <> oracle.Leaders.Head && fleet.PlanOf(site).MayLead)
        let count = if others.Length = 4 && choice % 3 = 0 then 4 else 2
        let chosen = oracle.Leaders.Head :: [ for index in 1..count -> others[(choice + index) % others.Length] ]
        fleet.Run(oracle.Leaders.Head, $"""site witnesses {chosen |> List.map _.Name |> String.concat ","} --yes""")

    /// Names the first witnesses. The sites must agree.
    member _.Begin() =
        task {
            fleet.World.Applied.Add(fun (struct (_, entry)) ->
                epochs.TryAdd((entry.Table.Name, entry.Store.Applied.Revision), entry.Store.Applied.Epoch) |> ignore)

            // A distant site can agree with the others some seconds before it has registered. The error then advises a second try.
            let! first = name 1
            let! named = if first.Errors.Contains "has not registered" then name 1 else Task.FromResult first
            if named.Code <> 0 then journal.Finds("witnesses", named.Errors)
            guarded <- Some { Began = history.Now; Ended = System.Int64.MaxValue }
        }

    member _.Change(choice: int) : Task = name choice

    /// Follows the advice of `status` if the leader site has had no lease for a while, although all faults have ended.
    member _.Repair() : Task =
        task {
            if guarded.IsSome then
                let! lasting = fleet.Await(8.0, complaint)
                let leader, mayBeLost = oracle.Leaders.Head, journal.Steps.Exists(fun step -> destructive.Contains step.Kind)

                if lasting |> Option.exists (fun status -> mayBeLost || status.Contains "a witness has seen a newer promotion") then
                    history.Add("operator", history.Now, Split)
                    oracle.Forcing.Add leader |> ignore
                    let! first = fleet.Run(leader, "site promote --force --yes")
                    let skip = Regex.Match(first.Errors, @"this site's writes instead, add( --skip-sites \S+)")
                    let force = $"site promote --force --yes{skip.Groups[1]}"
                    let! forced = if skip.Success && mayBeLost then fleet.Run(leader, force) else Task.FromResult first

                    if mayBeLost && forced.Errors.Contains "--without-witnesses" then
                        journal.Reaches "witnesses given up"
                        guarded <- guarded |> Option.map (fun period -> { period with Ended = min period.Ended history.Now })
                        do! fleet.Run(leader, $"{force} --without-witnesses") :> Task
        }

    member _.Check() =
        let epochOf table revision = epochs.TryGetValue((table, revision)) |> fun (isKnown, epoch) -> if isKnown then Some epoch else None

        for period in Option.toList guarded do
            let entries = history.Entries |> List.filter (fun entry -> entry.During.Ended < period.Ended)

            for finding in HistoryChecks.oneLeaderSite epochOf entries do
                journal.Finds("witnesses", finding)
