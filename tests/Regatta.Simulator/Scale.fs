/// A tree of many sites without faults: shows how fast the simulator is, and that the leader site's changes reach all of them.
module Regatta.Simulator.Scale

open System
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Protocol
open Regatta.Testing.Simulation

let private fanOut = 10

let private scenario (world: World) (count: int) (seconds: int) : Task =
    task {
        let sleep (seconds: float) = Task.Delay(TimeSpan.FromSeconds seconds, world.Clock)
        let sites = Array.init count (fun number -> world.AddSite($"site{number}", 1, (number = 0)))
        let connect (site: Site) = site.NewClient("client").Dial(site.Nodes[0], Node.ApiPort)
        let options () = Calls.timed world.Clock 5.0 ""
        let table, leader = Calls.bytes "default", connect sites[0]
        sites[0].Options[ "tables.names" ] <- "default"

        for number in 1 .. count - 1 do
            sites[number].Options[ "replication.leader-address" ] <- sites[(number - 1) / fanOut].Addresses
            sites[number].HasAddress <- number * fanOut + 1 < count

        do! Task.WhenAll(sites |> Array.map _.StartAsync())
        do! sleep 10.0
        let began, used = world.Scheduler.Now, Environment.CpuUsage.TotalTime

        for second in 1..seconds do
            let! _ =
                V1.KV.KVClient(leader).PutAsync(V1.PutRequest(Table = table, Key = table, Value = Calls.bytes (string second)), options ())

            do! sleep 1.0

        let speed = (world.Scheduler.Now - began) / (Environment.CpuUsage.TotalTime - used)
        let read site = V1.KV.KVClient(connect site).RangeAsync(V1.RangeRequest(Table = table, Key = table), options ()).ResponseAsync
        let! replies = Task.WhenAll(Array.map read sites)
        let! listed = V1Ext.Site.SiteClient(leader).SitesAsync(V1Ext.SitesRequest(), options ())
        let current = replies |> Array.filter (fun reply -> reply.Kvs[0].Value.ToStringUtf8() = string seconds)
        printfn $"{count} sites, a write per second for {seconds} s: %.1f{speed} times real time, {Environment.WorkingSet >>> 20} MiB"
        printfn $"{current.Length} have the last write after a second, and the leader site lists {listed.Sites.Count}"
        if current.Length < count || listed.Sites.Count < count then failwith "some sites are missing"
    }

let run (count: int) =
    let world = World 1
    world.Run((fun () -> scenario world count (max 10 (10_000 / count))), TimeSpan.FromDays 1.0)
