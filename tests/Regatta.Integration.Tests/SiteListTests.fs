/// What the console and `regatta status` get to know.
module Regatta.Integration.Tests.SiteListTests

open System
open System.Diagnostics
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

type private SiteReport = Regatta.Protocol.V1Ext.SiteReport

let private until (client: Client) what (holds: SiteReport list -> bool) =
    task {
        let since = Stopwatch.StartNew()
        let mutable sites = []

        while not (holds sites) do
            if since.Elapsed > TimeSpan.FromMinutes 2. then failtest $"expected: {what}; the sites: %A{sites}"
            do! Task.Delay(TimeSpan.FromMilliseconds 100., TimeProvider.System)
            let! reply = client.Sites()
            sites <- List.ofSeq reply.Sites

        return sites
    }

let private problems =
    Case.ofTask "has the problem of a node that is connected, and does not report" (fun () ->
        task {
            use scratch = new Scratch()
            let directory index = scratch.Sub $"node-{index + 1}"
            use site = new Site(directory, [])
            do! site.StartAll()
            let! status = site.Clients[0].Status()
            do! site.Kill [ 2 ]
            site.EndTraces()
            let table = Path.Combine(directory 2, "tables", string status.Tables[Launch.table].GroupId)

            for file in Directory.GetFiles(table, "CURRENT", SearchOption.AllDirectories) do
                File.WriteAllText(file, "damaged")

            site.Start 2
            let isDamage (one: Regatta.Protocol.V1Ext.HealthFinding) = one.Message.StartsWith "node 3: table 'default' cannot be opened"
            let! _ = until site.Clients[0] "node 3 is named" (List.exists (fun site -> Seq.exists isDamage site.Findings))
            ()
        })

let private rebuilt =
    Case.ofTask "has a site once that was rebuilt with its name, and keeps another one that is silent" (fun () ->
        task {
            use scratch = new Scratch()
            use leaderPorts = Ports.Take()
            use ports = Ports.Take()
            use! _leader = Rounds.ready (Launch.leader (scratch.Sub "leader") leaderPorts [])
            use client = Rounds.client leaderPorts
            let leader = [ $"http://127.0.0.1:{leaderPorts.Replication}" ]

            for number, name in List.indexed [ "south"; "default"; "south" ] do
                let! before = until client "the leader site has reported" (List.isEmpty >> not)
                let options = [ "--memberlist.cluster-name"; name ]
                use! _follower = Rounds.ready (Launch.followerNode leader 1 (scratch.Sub $"follower-{number}") [ ports ] options)
                let isNew (site: SiteReport) = site.HasAgeMs && before |> List.forall (fun known -> known.Id <> site.Id)
                let! _ = until client $"{name} has reported" (List.exists isNew)
                ()

            let isSilent (site: SiteReport) = site.Name = "default" && site.AgeMs > 10_000UL
            let! sites = until client "the site without a name of its own is silent" (List.exists isSilent)
            Expect.equal (List.map (fun (site: SiteReport) -> site.Name) sites) [ "default"; "default"; "south" ] "the sites"
        })

let tests = testList "the list of sites" [ problems; rebuilt ]
