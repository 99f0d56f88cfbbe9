/// What the console and `regatta status` get to know.
module Regatta.EndToEnd.Tests.SiteListTests

open System.IO
open Expecto
open Regatta.Protocol
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

type private SiteReport = V1Ext.SiteReport

let private sitesAt (node: Node) () =
    task {
        let! reply = V1Ext.Site.SiteClient(node.V1).SitesAsync(V1Ext.SitesRequest(), withTestTimeout ())
        return List.ofSeq reply.Sites
    }

let private until (node: Node) description (condition: SiteReport list -> bool) = eventually description condition (sitesAt node)

let private problems =
    taskCase "has the problem of a node that is connected, and does not report" (fun () ->
        task {
            use site = new Site([], hosting = InProcess)
            do! site.StartAll()
            let! status = site.Clients[0].Status()
            do! site.Nodes[2].Stop()
            site.EndTraces()
            let table = Path.Combine(site.Data 2, "tables", string status.Tables[Launch.table].GroupId)

            for file in Directory.GetFiles(table, "CURRENT", SearchOption.AllDirectories) do
                File.WriteAllText(file, "damaged")

            // A file in the place of the repair's directory keeps the table damaged.
            let snapshots = Directory.CreateDirectory(Path.Combine(site.Data 2, "snapshots"))
            File.WriteAllText(Path.Combine(snapshots.FullName, $"{Path.GetFileName table}.repair"), "")
            site.Start 2
            let isDamage (finding: V1Ext.HealthFinding) = finding.Message.StartsWith "node 3: table 'default' cannot be opened"
            do! until site.Nodes[0] "node 3 is named" (List.exists (fun site -> Seq.exists isDamage site.Findings))
        })

let private rebuilt =
    simulated "has a site once that was rebuilt with its name, and keeps another one that is silent" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! until leader "the leader site has reported" (List.isEmpty >> not)
            let address = fleet.Link()

            for name in [ "south"; "default"; "south" ] do
                let! before = sitesAt leader ()
                let! follower = fleet.Follower(leader, named name @ [ "--replication.advertise-address"; address.Address ])
                address.ForwardTo(Some follower.Ports.Replication)
                let isNew (site: SiteReport) = site.HasAgeMs && before |> List.forall (fun previous -> previous.Id <> site.Id)
                do! until leader $"{name} has reported" (List.exists isNew)
                do! follower.Stop()

            let isSilent (site: SiteReport) = site.Name = "default" && site.AgeMs > 10_000UL
            do! until leader "the site without a name of its own is silent" (List.exists isSilent)
            let! sites = sitesAt leader ()
            Expect.equal (List.map (fun (site: SiteReport) -> site.Name) sites) [ "default"; "default"; "south" ] "the sites"
        })

let tests = testList "the list of sites" [ problems; rebuilt ]
