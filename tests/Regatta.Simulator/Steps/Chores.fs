/// Commands and calls that leave the clients' keys alone. They may be refused, but nothing may break.
module Regatta.Simulator.Chores

open System.Threading.Tasks
open Grpc.Core
open Regatta.Chaos.Operators
open Regatta.Protocol
open Regatta.Testing.Simulation

/// Each list runs in its order.
let private procedures (files: string) (other: string) =
    [ [ "table hash kept"; "table hash kept --revision 5"; "table hash kept --revision 999999 --timeout 1s" ]
      [ "node list"; "node config"; "table list"; "table move-leader kept --to 1"; "status" ]
      [ "access list"
        "limit list site-tables"
        "site list --all"
        "site list nowhere"
        "limit set site-tables nowhere unlimited --yes" ]
      [ "kv put chore 1 --table kept --wait-for * --wait-timeout 3s"
        $"kv put chore 2 --table kept --wait-for {other} --wait-timeout 3s" ]
      [ "kv history agreed --table kept"; "table revert kept --to 2026-07-01T00:00:03Z --dry-run"; "table adopt kept --yes" ]
      [ $"limit set site-tables {other} none --dry-run"
        "limit set site-tables * kept --dry-run"
        "limit set site-tables nowhere kept --dry-run" ]
      [ $"site forget {other} --dry-run"
        "site forget nowhere --dry-run"
        $"site invite {other}"
        "site invite nowhere --add" ]
      [ "table purge kept --through 5 --yes --wait-timeout 3s"; "table purge kept --yes" ]
      [ "site promote --dry-run"; "site promote --from-go-regatta --dry-run" ]
      [ $"site promote --force --dry-run --skip-sites {other}"; $"site promote --force --dry-run --trust-sites {other}" ]
      [ "site invite a/b"; "site invite new --nodes *"; "site invite new --ttl 48h"; "site invite new --add --forward" ]
      [ "site invite unused"
        "site invite unused"
        "site forget unused --force --yes"
        "site invite unused --upstream ftp://host" ]
      [ "site forget default --force --dry-run"; "site forget a/b --force --dry-run"; "access token create group:all" ]
      [ "site promote --force --dry-run --skip-sites nowhere"; "site promote --force --dry-run --give-up-tables kept" ]
      [ "kv get agreed --table kept --min-revision 999999 --timeout 1s"
        "kv get agreed --table kept --max-staleness 1ms --timeout 1s" ]
      [ "table create scratch"
        $"kv put a 1 --table scratch --session {files}.session"
        "table purge scratch --through 1 --yes --wait-timeout 2s"
        "table delete scratch --yes"
        "table create scratch"
        $"kv get a --table scratch --session {files}.session"
        "table delete scratch --yes" ] ]

/// What etcd's tools ask, and Go Regatta's backup command and follower sites.
let private askAsOtherPrograms (fleet: Fleet) (node: Node) : Task =
    task {
        use program = node.Site.NewClient "another program"
        let table, endpoint = Calls.bytes Layout.permanentTable, fleet.EndpointOf node
        let options () = Calls.withDeadline fleet.World.Clock 3.0 fleet.Tokens.Admin
        let sites = program.Dial(node.AddressForSites, Regatta.Security.CertificateStore.OfSystem)

        let drain (call: AsyncServerStreamingCall<'a>) : Task =
            System.Linq.AsyncEnumerable.CountAsync(call.ResponseStream.ReadAllAsync()).AsTask()

        let changes from = Replication.ReplicateRequest(Table = table, LeaderIndex = from)

        let calls: Task list =
            [ Etcd.Cluster
                  .ClusterClient(endpoint.Etcd[Layout.permanentTable])
                  .MemberListAsync(Etcd.MemberListRequest(), options ())
                  .ResponseAsync
              drain (Maintenance.Maintenance.MaintenanceClient(endpoint.V1).Backup(Maintenance.BackupRequest(Table = table), options ()))
              drain (Replication.Snapshot.SnapshotClient(sites).Stream(Replication.SnapshotRequest(Table = table), options ()))
              for from in [ 0UL; 1UL; 999_999UL ] do
                  drain (Replication.Log.LogClient(sites).Replicate(changes from, options ())) ]

        try
            do! Task.WhenAll calls
        with :? RpcException ->
            ()
    }

/// Does a few of them at the same time.
let perform (fleet: Fleet) (oracle: Oracle) (site: Site) : Task =
    let random = fleet.World.Scheduler.Random
    let files = System.IO.Path.Combine(fleet.World.Files, $"chore-{fleet.Journal.Steps.Count}")

    // That would give the name of a forgotten site to a new one, and lock the old one out for good.
    let reusesName line = fleet.Sites |> List.filter oracle.IsRefused |> List.exists (fun refused -> line = $"site invite {refused.Name}")

    let follow (lines: string list) : Task =
        task {
            for line in Seq.filter (not << reusesName) lines do
                let! outcome = fleet.Run(site, line)
                if outcome.Errors.Contains "the nodes differ" then fleet.Journal.Fail("one history", outcome.Errors)
        }

    let restoreTwice () : Task =
        task {
            let restore = $"backup restore {files} --tables kept --as copy --replace --yes"
            do! follow [ $"backup create {files} --tables kept" ]
            do! Task.WhenAll(follow [ restore ], follow [ restore ], follow [ "table list"; "table create copy" ])
            do! follow [ "table delete copy --yes" ]
        }

    let chosen = procedures files (List.randomChoiceWith random fleet.Sites).Name |> List.randomSampleWith random 5
    let extra = if random.Next 3 = 0 then restoreTwice () else askAsOtherPrograms fleet (Seq.randomChoiceWith random site.Nodes)
    Task.WhenAll(extra :: List.map follow chosen)
