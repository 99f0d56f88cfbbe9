/// A tree of many sites: shows how fast the simulator is, and that the leader site's changes reach all of them, also without relays.
module Regatta.Simulator.Scale

open System
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Protocol
open Regatta.Testing.Simulation

let private fanOut = 10

/// A node admits 50 streams a second. The delays of the links move a few into the next second.
let private maxResumed = 75

let inline private peak totals = totals |> List.pairwise |> List.map (fun (before, after) -> after - before) |> List.max

/// Kills all relays at once while writes go on. The other sites must catch up from the leader site, a few at a time.
let private failRelays (world: World) (sites: Site array) (put: string -> Task<int64>) : Task =
    task {
        let relays, edges = sites[1..] |> Array.partition _.HasAddress
        let leader = sites[0].Nodes[0].Machine

        let has (revision: int64) (site: Site) =
            site.Nodes[0].Tables |> Seq.exists (fun (struct (name, store)) -> name = "default" && store.Revision >= revision)

        do! Task.WhenAll(relays |> Array.map _.KillAsync())
        let noise = Array.zeroCreate<byte>(64 <<< 10)
        Random(1).NextBytes noise
        let! backlog = put (Convert.ToBase64String noise)
        let totals () = edges |> Seq.filter (has backlog) |> Seq.length, leader.ServedCalls, leader.ServedBytes
        let samples = ResizeArray [ totals () ]
        let mutable latest = backlog

        while not (Array.forall (has latest) edges) do
            if samples.Count > 15 + edges.Length / 40 then failwith "some sites do not catch up without their relays"
            let! written = put "small"
            latest <- written
            do! Task.Delay(TimeSpan.FromSeconds 1.0, world.Clock)
            samples.Add(totals ())

        let resumed, calls, bytes = List.unzip3 (List.ofSeq samples)
        printfn $"{relays.Length} relays fail, and {edges.Length} sites catch up with 64 KiB in {samples.Count - 1} s"
        printfn $"the leader site's peaks per second: {peak resumed} sites, {peak calls} calls, {peak bytes >>> 10} KiB"
        if peak resumed > maxResumed then failwith "too many sites catch up at once"
    }

let private scenario (world: World) (count: int) (seconds: int) : Task =
    task {
        let sleep (seconds: float) = Task.Delay(TimeSpan.FromSeconds seconds, world.Clock)
        let sites = Array.init count (fun number -> world.AddSite($"site{number}", 1, (number = 0)))
        let connect (site: Site) = site.NewClient("client").Dial(site.Nodes[0], Node.ApiPort)
        let options () = Calls.withDeadline world.Clock 5.0 ""
        let table, leader = Calls.bytes "default", connect sites[0]
        sites[0].Options[ "tables.names" ] <- "default"

        for number in 1 .. count - 1 do
            sites[number].Options[ "replication.leader-address" ] <- sites[(number - 1) / fanOut].Addresses
            sites[number].HasAddress <- number * fanOut + 1 < count

        do! Task.WhenAll(sites |> Array.map _.StartAsync())
        do! sleep 10.0
        let began, used = world.Scheduler.Now, Environment.CpuUsage.TotalTime

        let put (value: string) =
            task {
                let request = V1.PutRequest(Table = table, Key = table, Value = Calls.bytes value)
                let! reply = V1.KV.KVClient(leader).PutAsync(request, options ())
                return int64 reply.Header.Revision
            }

        for second in 1..seconds do
            let! _ = put (string second)
            do! sleep 1.0

        let speed = (world.Scheduler.Now - began) / (Environment.CpuUsage.TotalTime - used)
        let read site = V1.KV.KVClient(connect site).RangeAsync(V1.RangeRequest(Table = table, Key = table), options ()).ResponseAsync
        let! replies = Task.WhenAll(Array.map read sites)
        let! listed = V1Ext.Site.SiteClient(leader).SitesAsync(V1Ext.SitesRequest(), options ())
        let current = replies |> Array.filter (fun reply -> reply.Kvs[0].Value.ToStringUtf8() = string seconds)
        printfn $"{count} sites, a write per second for {seconds} s: %.1f{speed} times real time, {Environment.WorkingSet >>> 20} MiB"
        printfn $"{current.Length} have the last write after a second, and the leader site lists {listed.Sites.Count}"
        if current.Length < count || listed.Sites.Count < count then failwith "some sites are missing"
        if count > fanOut + 1 then do! failRelays world sites put
    }

let run (count: int) =
    let world = World 1
    world.Run((fun () -> scenario world count (max 10 (10_000 / count))), TimeSpan.FromDays 1.0)
