/// Sites that exist for one step only. The plan's faults hit the sites that they depend on.
module Regatta.Simulator.Visitors

open System.IO
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Testing.Simulation

let private readAnchor = $"kv get {Layout.anchorKey} --table {Layout.permanentTable}"

/// Two nodes race to join with one token. At most one may get in, and one must if the leader site stays well.
let join (fleet: Fleet) (oracle: Oracle) (leader: Site) : Task =
    task {
        let journal, random = fleet.Journal, fleet.World.Scheduler.Random
        let name, began = $"shop{journal.Steps.Count}", journal.Seconds

        let limits =
            List.randomChoiceWith random [ "--forward"; $"--tables {Layout.permanentTable}"; $"--upstream {leader.Addresses}" ]

        let! invited = fleet.Run(leader, $"site invite {name} {limits}")

        if invited.Code = 0 then
            let rivals = [ for suffix in [ "a"; "b" ] -> fleet.World.AddSite(name + suffix, 1, false) ]

            for site in rivals do
                // Its network may come up late.
                let link state = fleet.World.Network.SetState(site.Name, leader.Name, state)
                link Networking.LinkState.Refusing
                fleet.World.Scheduler.After(fleet.World.Scheduler.Milliseconds(0.0, 40.0), fun () -> link Networking.LinkState.Up)
                site.HasAddress <- false
                site.Options["tls.client-auth"] <- "false"
                site.Options["site-name"] <- name
                site.Options["join"] <- invited.Output.Trim()
                site.StartAsync() |> ignore

            do! fleet.Sleep 7.0

            match rivals |> List.filter (fun site -> site.Nodes[0].IsServing) with
            | [] when oracle.LatestEpoch.Number = 0L && oracle.CouldReach(leader, leader, began) ->
                journal.Fail("joining", $"{name} has not joined, although {leader.Name} answers")
            | [] -> ()
            | [ site ] ->
                journal.Reach "joined"
                do! site.KillAsync()
                site.StartAsync() |> ignore
            | _ -> journal.Fail("joining", $"two nodes have joined as {name} with one token")

            for line in [ $"site invite {name}"; $"site invite {name} --add"; $"site forget {name} --force --yes" ] do
                let! _ = fleet.Run(oracle.Leader, line)
                do! fleet.Sleep 0.5

            do! Task.WhenAll(rivals |> List.map _.KillAsync())
    }

/// Restores a site's backup at a new leader site, which must then have the data and refuse strangers.
let rehearse (fleet: Fleet) (source: Site) : Task =
    task {
        let name = $"spare{fleet.Journal.Steps.Count}"
        let place = Path.Combine(fleet.World.Files, name)
        let! saved = fleet.Run(source, $"backup create {place}")

        if saved.Code = 0 then
            let site = fleet.World.AddSite(name, 1, true)
            do! site.StartAsync()
            let! restored = fleet.Run(site, $"backup restore {place} --yes")
            let! own = fleet.Run(site, readAnchor)
            let! stranger = fleet.Run(site, readAnchor, token = "")
            fleet.Journal.Reach "rehearsed"

            if restored.Code <> 0 || own.Code <> 0 then
                fleet.Journal.Fail("backups", $"the backup of {source.Name} is of no use: {restored.Errors}{own.Errors}")
            elif stranger.Code = 0 then
                fleet.Journal.Fail("backups", $"anybody can read the restored backup of {source.Name}")

            do! site.KillAsync()
    }
