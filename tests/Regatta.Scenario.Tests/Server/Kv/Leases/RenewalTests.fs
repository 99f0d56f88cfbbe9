/// Renewals share requests to other nodes and sites, and overload ends no lease that is being renewed.
module Regatta.Scenario.Tests.RenewalTests

open System
open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing.Sites

let private grant (node: Node) (id: int64) (ttl: int64) : Task =
    Etcd.Lease.LeaseClient(node.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(ID = id, TTL = ttl), withTestTimeout ()).ResponseAsync

let private request (id: int64) = V1Ext.LeaseRequest(Table = bytes "default", Id = id)

let private renewWith (options: CallOptions) (node: Node) (id: int64) =
    V1Ext.Leases.LeasesClient(node.V1).RenewAsync(request id, options).ResponseAsync

let private renew (node: Node) (id: int64) = renewWith (withTestTimeout ()) node id
let private within (seconds: float) = CallOptions(deadline = deadlineIn (TimeSpan.FromSeconds seconds))

let private withToken (token: string) =
    let headers = Metadata()
    headers.Add("authorization", $"Bearer {token}")
    CallOptions(headers, deadlineIn testTimeout)

let private countForwarded (leader: Node) =
    task {
        let! metrics = leader.Metrics()
        return int (Regex.Match(metrics, """grpc_server_started_total\{grpc_method="Call".*\} (\d+)""").Groups[1].Value)
    }

/// A leader site of three nodes. The first one leads the table.
let private startSite (fleet: Fleet) =
    task {
        let nodes = fleet.LeaderSite(3, [])
        do! Fleet.Start nodes
        do! nodes[0].Run "table move-leader default --to 1" |> succeeds
        return nodes
    }

let private batches =
    onlySimulated "1,000 renewals at a follower site share a few forwarded calls, and each gets its own answer" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            do! Task.WhenAll [ for id in 1L .. 10L -> grant follower id (100L * id) ]
            leader.Link.Delay(TimeSpan.FromMilliseconds 20.)
            let! before = countForwarded leader
            let missing = renew follower 11L
            let! renewed = Task.WhenAll [ for call in 0L .. 999L -> renew follower (call % 10L + 1L) ]
            let! after = countForwarded leader
            Expect.all renewed (fun lease -> lease.TtlSeconds = 100L * lease.Id) "each lease has its TTL"
            do! missing |> expectStatus StatusCode.NotFound "a lease that does not exist"
            Expect.isTrue (List.contains (after - before) [ 1..30 ]) $"{after - before} forwarded calls"
        })

let private earlierRequest =
    onlySimulated "a renewal is not answered by a request that was sent before it arrived" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            do! grant follower 1L 100L
            leader.Link.Delay(TimeSpan.FromMilliseconds 300.)
            let first = renew follower 1L
            do! sleep 400.
            let! _ = V1Ext.Leases.LeasesClient(leader.V1).RevokeAsync(request 1L, withTestTimeout ())
            Expect.isFalse first.IsCompleted "the first renewal has its answer"
            do! renew follower 1L |> expectStatus StatusCode.NotFound "the renewal after the revocation"
            do! first |> expectStatus StatusCode.OK "the renewal before it"
        })

let private deadlines =
    onlySimulated "a renewal outlasts the deadlines of the others in its request" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            do! grant follower 1L 100L
            leader.Link.Delay(TimeSpan.FromMilliseconds 400.)
            let hasty () = [ for _ in 1..5 -> statusOf (renewWith (within 0.5) follower 1L) ]
            let earlier = hasty ()
            let patient = renew follower 1L
            let! statuses = Task.WhenAll(earlier @ hasty ())
            Expect.allEqual statuses StatusCode.DeadlineExceeded "the renewals with a short deadline"
            do! patient |> expectStatus StatusCode.OK "the renewal with a long one"
        })

let private rights =
    onlySimulated "a renewal at a follower site gets neither the rights nor the refusal of a concurrent one" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! root = leader.Run "access token create root" |> output
            let run (line: string) = leader.Run $"{line} --token={root}"
            do! runAll run [ "access grant root * admin"; "access grant alice default read,write --prefix alice/" ]
            let! alice = run "access token create alice" |> output

            for id, key in [ 1L, "alice/key"; 2L, "other" ] do
                let! _ = Etcd.Lease.LeaseClient(leader.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(ID = id, TTL = 600L), withToken root)
                let! _ = Etcd.KV.KVClient(leader.Etcd).PutAsync(Etcd.PutRequest(Key = bytes key, Lease = id), withToken root)
                ()

            let! follower = fleet.Follower leader
            leader.Link.Delay(TimeSpan.FromMilliseconds 20.)
            let own, forbidden, asRoot = (alice, 1L, StatusCode.OK), (alice, 2L, StatusCode.PermissionDenied), (root, 2L, StatusCode.OK)

            for calls in [ [ own; own; forbidden; own; asRoot ]; [ own; forbidden; own; asRoot; asRoot; forbidden ] ] do
                let checks = ResizeArray<Task>()

                for token, id, expected in calls do
                    checks.Add(renewWith (withToken token) follower id |> expectStatus expected $"lease {id}")
                    do! sleep 2.

                do! Task.WhenAll checks
        })

let private slowLeader =
    onlySimulated "a renewal whose write is slow delays no short lease at the same node" (fun fleet ->
        task {
            let! nodes = startSite fleet
            do! grant nodes[1] 1L 100L
            do! sleep 5000.
            do! grant nodes[1] 2L 10L
            do! sleep 500.
            nodes[0].DelayCommits("default", TimeSpan.FromSeconds 5.)
            let first = renew nodes[1] 1L
            do! sleep 10.
            let long, short = renew nodes[1] 1L, renew nodes[1] 2L
            let! _ = short
            Expect.isFalse (first.IsCompleted || long.IsCompleted) "the long lease was renewed before its checkpoint was committed"
            do! Task.WhenAll(first, long) |> expectStatus StatusCode.OK "the long lease"
        })

let private lateLeader =
    onlySimulated "the time in which a table's leader runs late does not count" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! grant leader 1L 4L

            for _ in 1..15 do
                leader.Freeze()
                do! sleep 600.
                leader.Unfreeze()
                do! sleep 10.

            do! renew leader 1L |> expectStatus StatusCode.OK "the renewal"
        })

let private flood =
    onlySimulated "a flood of renewals on one stream is paced, and another connection's renewal overtakes it" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! grant leader 1L 100L
            let perWindow = 2500 * max 2 Environment.ProcessorCount
            use stream = Etcd.Lease.LeaseClient(leader.Etcd).LeaseKeepAlive(withTestTimeout ())
            let answered = ref 0

            let send () : Task =
                task {
                    for _ in 1 .. 3 * perWindow do
                        do! stream.RequestStream.WriteAsync(Etcd.LeaseKeepAliveRequest(ID = 1L))

                    do! stream.RequestStream.CompleteAsync()
                }

            let receive () : Task =
                task {
                    while! stream.ResponseStream.MoveNext CancellationToken.None do
                        answered.Value <- answered.Value + 1
                }

            let flooding = Task.WhenAll(send (), receive ())
            do! sleep 50.
            let! _ = renew leader 1L
            Expect.isLessThanOrEqual answered.Value (2 * perWindow) "the flood's renewals that were answered meanwhile"
            do! flooding
            Expect.equal answered.Value (3 * perWindow) "the flood's renewals that were answered in the end"
        })

let private staleRights =
    onlySimulated "a node that applies nothing stops renewing a lease to which another client's key was attached" (fun fleet ->
        task {
            let! nodes = startSite fleet
            let! root = nodes[0].Run "access token create root" |> output
            let run (line: string) = nodes[0].Run $"{line} --token={root}"
            do! runAll run [ "access grant root * admin"; "access grant eve default read,write --prefix eve/" ]
            let! eve = run "access token create eve" |> output
            let attach key = Etcd.KV.KVClient(nodes[0].Etcd).PutAsync(Etcd.PutRequest(Key = bytes key, Lease = 1L), withToken root)
            let! _ = Etcd.Lease.LeaseClient(nodes[0].Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(ID = 1L, TTL = 600L), withToken root)
            let! _ = attach "eve/key"
            let renewAsEve () = statusOf (renewWith (withToken eve) nodes[1] 1L)
            do! eventually "eve renews her lease" ((=) StatusCode.OK) renewAsEve
            nodes[1].HangTables()
            let! _ = attach "other"
            do! sleep 10_000.
            let! status = renewAsEve ()
            Expect.equal status StatusCode.Unavailable "her renewal"
        })

let tests = testList "renewals" [ batches; earlierRequest; deadlines; rights; slowLeader; lateLeader; flood; staleRights ]
