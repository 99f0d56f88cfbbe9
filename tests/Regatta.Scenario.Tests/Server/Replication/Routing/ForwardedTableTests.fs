/// Tables that are created and deleted through a follower site.
module Regatta.Scenario.Tests.ForwardedTableTests

open System
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Scenario.Tests.Trees
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private read (node: Node) (table: string) : Task =
    V1.KV.KVClient(node.V1).RangeAsync(V1.RangeRequest(Table = bytes table, Key = bytes "key"), withTestTimeout ()).ResponseAsync

let private expectCreateAndDeleteRefused (reason: string) (run: string -> Task<Outcome>) =
    task {
        for line in [ "table create refused"; "table delete default --yes" ] do
            let! outcome = run line
            Expect.stringContains outcome.Errors reason line
    }

let private usable =
    onRealNodes "a table is usable when Create returns and gone when Delete returns, also through a relay" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! relay = startFollowerOf fleet "relay" [ home ] []
            let! shop = startFollowerOf fleet "shop" [ relay ] (withoutRouteTo [ home ])

            for node in [ relay; shop ] do
                do! node.Run "table create young" |> succeeds
                do! read node "young" |> expectStatus StatusCode.OK "a local read"
                do! node.Run "kv put -t young key value" |> succeeds
                let! again = node.Run "table create young"
                Expect.stringContains again.Errors "table already exists" "a second creation"
                do! node.Run "table delete young --yes" |> succeeds
                do! read node "young" |> expectStatus StatusCode.NotFound "at the follower site"
                do! read home "young" |> expectStatus StatusCode.NotFound "at the leader site"
        })

let private lagging =
    onlySimulated "a site whose catalogue lags past the deadline says that the change was made" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! edge = fleet.Follower home
            edge.DelayCommits("catalogue", TimeSpan.FromMinutes 1.)
            let tables = V1.Tables.TablesClient edge.V1
            let! created = fullStatusOf (tables.CreateAsync(V1.CreateTableRequest(Name = "young")).ResponseAsync)
            Expect.stringContains created.Detail "was created at the leader site, but has not been replicated" "Create"
            let! deleted = fullStatusOf (tables.DeleteAsync(V1.DeleteTableRequest(Name = "default")).ResponseAsync)
            Expect.stringContains deleted.Detail "was deleted at the leader site, but this node still has it" "Delete"
        })

let private cutOff =
    simulated "a site that is cut off, or reaches an unrelated leader site, changes nothing" (fun fleet ->
        task {
            let uplink = fleet.Link()
            let! home = fleet.Leader()
            let! unrelated = fleet.Leader()
            let! edge = startFollowerOf fleet "edge" [ home ] (viaLink uplink home)
            uplink.Close()
            do! untilPrints "nothing was written" (fun () -> edge.Run "kv put key value")
            do! expectCreateAndDeleteRefused "nothing was written" edge.Run
            uplink.ForwardTo(Some unrelated.Ports.Replication)
            do! untilPrints "this site follows" (fun () -> edge.Run "kv put key value")
            do! expectCreateAndDeleteRefused "this site follows" edge.Run

            for node in [ home; unrelated ] do
                do! read node "default" |> expectStatus StatusCode.OK "not deleted"
                do! read node "refused" |> expectStatus StatusCode.NotFound "not created"
        })

let private options =
    simulated "the leader site's tables.token and tables.enabled apply" (fun fleet ->
        task {
            let! home = fleet.Leader [ "--tables.token"; "secret" ]
            let! relay = startFollowerOf fleet "relay" [ home ] []
            let! shop = startFollowerOf fleet "shop" [ relay ] (withoutRouteTo [ home ])
            do! expectCreateAndDeleteRefused "Request unauthenticated" shop.Run
            do! expectCreateAndDeleteRefused "Invalid token" (fun line -> shop.Run $"{line} --token wrong")
            do! runAll shop.Run [ "table create young --token secret"; "table delete young --yes --token secret" ]
            do! home.Stop()
            do! home.Start [ "--tables.enabled"; "false" ]
            do! untilPrints "revision" (fun () -> shop.Run "kv put key value -o simple")
            do! expectCreateAndDeleteRefused "tables.enabled" (fun line -> shop.Run $"{line} --token secret")
            use port = dial home.Ports.Replication None
            let listing = V1.Tables.TablesClient(port.Current.Invoker).ListAsync(V1.ListTablesRequest(), withTestTimeout ())
            do! listing.ResponseAsync |> expectStatus StatusCode.Unimplemented "List at the replication port"
        })

let private rights =
    simulated "the client needs the right admin, and every site on the way the right promote" (fun fleet ->
        task {
            let secured = StolenSiteTests.SecuredFleet fleet
            let! home = fleet.Leader(secured.Site "home")
            let grant rules = runAll (secured.RunAsRoot home) (List.map ((+) "access grant ") rules)
            do! grant [ "root * admin"; "writer * read,write"; "relay * follow,forward,promote"; "eu-2 * follow,forward" ]
            let! token = secured.RunAsRoot home "access token create writer" |> output
            let! relay = fleet.Follower(home, secured.Site "relay")
            let! edge = fleet.Follower(relay, secured.Site "eu-2" @ withoutRouteTo [ home ])
            do! expectCreateAndDeleteRefused "'writer' may not administer" (fun line -> secured.RunAsRoot relay $"{line} --token={token}")
            do! expectCreateAndDeleteRefused "'eu-2', which is not trusted" (secured.RunAsRoot edge)
            do! grant [ "eu-2 * follow,forward,promote" ]
            do! runAll (secured.RunAsRoot edge) [ "table create young"; "table delete young --yes" ]
            do! grant [ "relay * follow,forward" ]
            do! expectCreateAndDeleteRefused "'relay', which is not trusted" (secured.RunAsRoot edge)
        })

let tests = testList "forwarded table changes" (List.map Tier.medium [ usable; lagging; cutOff; options; rights ])
