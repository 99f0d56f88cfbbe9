/// Tests of an upgrade from the version before, and back. `tests/run upgrade` builds that one and runs them.
module Regatta.Integration.Tests.UpgradeTests

open System
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Testing
open Regatta.Testing.Nodes

let private size = { Workers = 8; KeysPerWorker = 6; MaxValueBytes = 2000 }
let private patience = TimeSpan.FromSeconds 120.0

/// The regatta.dll of the version before.
let private previous () =
    match Environment.GetEnvironmentVariable "REGATTA_TEST_PREVIOUS" with
    | null
    | "" -> skiptest "REGATTA_TEST_PREVIOUS does not name a regatta.dll of the version before; use tests/run upgrade"
    | path -> path

/// A promotion must be refused only while a node runs a version that does not have it.
let private knowsPromotion (path: string) = (Machine.run patience "dotnet" [ path; "site"; "--help" ]).Out.Contains "promote"

/// Restarts one node after the other with another version, under load. Returns the longest time without an acknowledged write.
let private replace (site: Site) (load: SiteLoad) (path: string) (afterEach: int -> Task<unit>) =
    task {
        let mutable longest = TimeSpan.Zero
        site.Upgrade path

        for index in Site.All do
            do! load.Begin 200
            let! code = site.Node(index).Terminate patience
            if code <> 0 then site.Fail $"node {index + 1} ended with exit code {code}"
            let! gap = load.GoesOn(Site.Except index, $"node {index + 1} was stopped")
            longest <- max longest gap
            site.Start index
            do! site.Ready()
            let! _ = load.GoesOn(Site.All, $"node {index + 1} runs another version")
            do! load.Settle $"after node {index + 1} runs another version"
            do! afterEach index

        return longest
    }

let private nothing (_: int) = Task.FromResult()

let private upgrade =
    Case.ofTask
        "a site is upgraded and taken back node by node, under load, while a site of the new version follows: no write is lost"
        (fun () ->
            task {
                let previous = previous ()
                use scratch = new Scratch()
                use site = new Site((fun index -> scratch.Sub $"node-{index + 1}"), [])
                site.Upgrade previous
                let load = SiteLoad(site, size, 6)
                do! site.StartAll()
                use ports = Ports.Take()
                let leaders = [ for index in Site.All -> $"http://127.0.0.1:{site.Replication index}" ]
                use follower = NodeProcess.Start(Launch.followerNode leaders 1 (scratch.Sub "follower") [ ports ] [])
                use client = new Client(ports.Clients, Launch.table, TimeSpan.FromSeconds 20.0)
                do! follower.Ready()

                /// The follower site has what the leader site has.
                let follows _ =
                    task {
                        let! revision = site.Agree()
                        do! client.Await revision
                        let! expected = site.Clients[0].Dump()
                        let! found = client.Dump()
                        if found <> expected then follower.Fail "the follower site has other data"
                    }

                let promote () =
                    task {
                        try
                            let! _ = client.Promote false
                            return ""
                        with :? RpcException as e ->
                            return e.Status.Detail
                    }

                let! forth = replace site load Build.regatta follows
                let! back = replace site load previous follows
                let canPromote = knowsPromotion previous

                if not canPromote then
                    let! refused = promote ()
                    Expect.isNotEmpty refused "the older version cannot read a change of the leader site"

                let refusedWhileMixed index =
                    task {
                        if index < 2 && not canPromote then
                            let! refused = promote ()
                            Expect.isNotEmpty refused "one node runs the older version"
                    }

                let! again = replace site load Build.regatta refusedWhileMixed
                let! refused = promote ()
                Expect.equal refused "" "all nodes can read it"
                let longest = List.max [ forth; back; again ]
                Report.fact $"upgrade, downgrade and upgrade of a site: writes went on within {longest.TotalSeconds:f2} s; {load.Text}"
            })

let tests = testList "versions" [ Tier.long upgrade ]
