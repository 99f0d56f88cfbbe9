/// After a replacement, nobody gets a lock until the former table's leases could have ended.
module Regatta.Scenario.Tests.ReservedLockTests

open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Scenario.Tests.Replacing
open Regatta.Testing
open Regatta.Testing.Sites

let private replace (fleet: Fleet) (node: Node) = node.Run(replaceCommand fleet 1 1 + " --max-delete-percent 100") |> succeeds

let private lock (node: Node) (name: string) (lease: int64) : Task =
    Etcd.Lock.LockClient(node.Etcd).LockAsync(Etcd.LockRequest(Name = bytes name, Lease = lease), withTestTimeout ()).ResponseAsync

let private campaign (node: Node) (name: string) (lease: int64) : Task =
    let request = Etcd.CampaignRequest(Name = bytes name, Lease = lease)
    Etcd.Election.ElectionClient(node.Etcd).CampaignAsync(request, withTestTimeout ()).ResponseAsync

/// Creates a key with a new lease unless the key exists, as Patroni and etcd's concurrency package do.
let private create (node: Node) (ttl: int64) (keyOf: int64 -> string) =
    task {
        let! lease = grantLease node ttl
        let key, request = bytes (keyOf lease), Etcd.TxnRequest()
        request.Compare.Add(Etcd.Compare(Key = key, Target = Etcd.Compare.Types.CompareTarget.Create, CreateRevision = 0L))
        request.Success.Add(Etcd.RequestOp(RequestPut = Etcd.PutRequest(Key = key, Lease = lease)))
        let! _ = Etcd.KV.KVClient(node.Etcd).TxnAsync(request, withTestTimeout ())
        return lease
    }

let private queueKey (lease: int64) = $"job/{lease:x}"

let private waiting (call: string, acquire: Node -> string -> int64 -> Task) =
    onlySimulated $"{call} at a follower site waits for the TTL of the former holder" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! edge = fleet.Follower home
            let! holder = grantLease home 30L
            do! acquire home "job" holder
            let elapsed = stopwatch ()
            do! replace fleet home
            let! next = grantLease edge 600L
            do! acquire edge "job" next
            Expect.isGreaterThan (elapsed().TotalSeconds) 30. "the wait"
            Expect.isLessThan (elapsed().TotalSeconds) 40. "the wait"
        })

let private interrupted (event: string, disturb: Fleet -> Node list -> Node -> Task<Node>) =
    onlySimulated $"a lock of a transaction stays reserved after {event}, and is then granted" (fun fleet ->
        task {
            let home = fleet.LeaderSite(3, [])
            do! Fleet.Start home
            let! standby = fleet.Follower home[0]
            let! _ = create home[0] 100L queueKey
            let elapsed = stopwatch ()
            do! replace fleet home[1]
            do! sleep 45_000.
            let! node = disturb fleet home standby
            do! eventually "the lock is granted" ((=) StatusCode.OK) (fun () -> statusOf (create node 2L queueKey))
            Expect.isGreaterThan (elapsed().TotalSeconds) 100. "the wait"
            Expect.isLessThan (elapsed().TotalSeconds) 130. "the wait"
        })

let private disturbances: (string * (Fleet -> Node list -> Node -> Task<Node>)) list =
    [ "a restart of the site",
      fun _ home _ ->
          task {
              do! Task.WhenAll [| for node in home -> node.Stop() :> Task |]
              do! Fleet.Start home
              return home[2]
          }
      "a promotion",
      fun _ _ standby ->
          task {
              do! standby.Run "site promote --yes" |> succeeds
              return standby
          }
      "a second replacement",
      fun fleet home _ ->
          task {
              do! replace fleet home[0]
              return home[0]
          } ]

let private withoutLocks =
    simulated "a table without leased keys grants locks at once" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! _ = grantLease node 60L
            do! replace fleet node
            do! create node 60L queueKey |> expectStatus StatusCode.OK "the lock"
        })

let private longLease =
    simulated "a long lease reserves only its own key, until the advised command ends that" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let backups = fleet.Path "backups"
            do! node.Run $"backup create {backups}" |> succeeds
            let! _ = create node 1_000_000L (fun _ -> "leader")
            do! node.Run $"backup restore {backups} --replace --yes" |> succeeds
            do! create node 60L queueKey |> expectStatus StatusCode.OK "another lock"
            let! refusal = fullStatusOf (create node 60L (fun _ -> "leader"))
            Expect.equal refusal.StatusCode StatusCode.Unavailable refusal.Detail
            do! node.Run(Regex.Match(refusal.Detail, "`regatta (.*)`").Groups[1].Value) |> succeeds
            do! create node 60L (fun _ -> "leader") |> expectStatus StatusCode.OK "the lock"
        })

let private shortLeases =
    onlySimulated "short leases reserve all locks even if one is revoked, but no other writes" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! revoked = create node 60L (fun _ -> "a")
            let! _ = create node 50L (fun _ -> "b")
            do! replace fleet node
            let! _ = node.Run $"lease revoke {revoked:x}"
            do! create node 60L (fun _ -> "any/name") |> expectStatus StatusCode.Unavailable "a lock"
            do! runAll node.Run [ "kv put a 1"; "kv put b 1 --ttl 10s" ]
        })

let tests =
    List.map waiting [ "Lock", lock; "Campaign", campaign ]
    @ List.map interrupted disturbances
    @ [ withoutLocks; longLease; shortLeases ]
    |> List.map Tier.medium
    |> testList "reserved locks"
