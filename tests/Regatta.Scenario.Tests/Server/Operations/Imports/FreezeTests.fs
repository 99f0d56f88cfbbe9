/// A table refuses writes while it is replaced, and accepts them again if the replacement is interrupted.
module Regatta.Scenario.Tests.FreezeTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Scenario.Tests.Replacing
open Regatta.Testing
open Regatta.Testing.Sites

let private frozenMessage = "is being restored or replaced"

let private expectFrozen (what: string) (call: Task) =
    task {
        let! status = fullStatusOf call
        Expect.equal status.StatusCode StatusCode.Unavailable $"{what}: {status.Detail}"
        Expect.stringContains status.Detail frozenMessage what
        Expect.stringContains status.Detail "nothing was written" what
    }

let private untilFrozen (node: Node) = untilPrints frozenMessage (fun () -> node.Run "kv put probe 1")

/// Returns how many seconds it took.
let private untilWritable (node: Node) =
    task {
        let elapsed = stopwatch ()
        do! eventually "a write succeeds" ((=) StatusCode.OK) (fun () -> statusOf (node.Put("order", "paid")))
        return elapsed().TotalSeconds
    }

let private renew (node: Node) (lease: int64) =
    V1Ext.Leases.LeasesClient(node.V1).RenewAsync(V1Ext.LeaseRequest(Table = bytes "default", Id = lease), withTestTimeout ()).ResponseAsync

let private startSite (fleet: Fleet) =
    task {
        let nodes = fleet.LeaderSite(3, [])
        do! Fleet.Start nodes
        return nodes
    }

let private refusals =
    simulated "every node and a follower site refuse writes and renewals during an upload, and serve reads" (fun fleet ->
        task {
            let! home = startSite fleet
            let! edge = fleet.Follower home[1]
            let! lease = grantLease home[0] 600L
            let! revision = edge.Put("a", "old")
            let! _ = edge.Put("a", "newer")
            let! finish = beginReplace home[0] (Metadata())

            for node in edge :: home do
                do! node.Put("order", "paid") |> expectFrozen "a put of etcd"
                do! renew node lease |> expectFrozen "a renewal"
                do! grantLease node 60L |> expectFrozen "a grant"
                let! put = node.Run "kv put order paid"
                Expect.stringContains put.Errors frozenMessage "a put of the command"
                do! node.Run "kv get a --consistency global" |> succeeds

            do! untilPrints "writes to default are refused" (fun () -> home[2].Run "status")
            let! revert = home[1].Run $"table revert default --to {revision} --yes"
            Expect.stringContains revert.Errors frozenMessage "a revert"
            let! status = finish true [ "a" ]
            Expect.equal status.StatusCode StatusCode.OK status.Detail

            for node in home do
                do! node.Run "kv put order paid" |> succeeds
        })

let private admittedEarlier =
    onlySimulated "a write that another node admitted before the freeze is not acknowledged" (fun fleet ->
        task {
            let! home = startSite fleet
            let! _ = home[1].Put("order", "new")
            home[1].DelayCommits("default", TimeSpan.FromSeconds 2.)
            let writing = fullStatusOf (home[1].Put("order", "paid"))
            do! sleep 200.
            let! _ = beginReplace home[0] (Metadata())
            let! status = writing
            Expect.equal status.StatusCode StatusCode.Unknown status.Detail
        })

let private laggingNode =
    onlySimulated "a node whose catalogue lags acknowledges no write once the upload has begun" (fun fleet ->
        task {
            let! home = startSite fleet
            let leader = home |> List.find _.Simulated.LeadsCatalogue
            leader.DelayCatalogue(TimeSpan.FromSeconds 4.)
            let! _ = beginReplace leader (Metadata())
            let! statuses = Task.WhenAll [ for node in home -> statusOf (node.Put("order", "paid")) ]
            Expect.all statuses ((<>) StatusCode.OK) "the writes"
        })

let private goBackup =
    simulated "a restore in Go Regatta's format freezes its table until its stream ends" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let call = Maintenance.Maintenance.MaintenanceClient(node.V1).Restore(withTestTimeout ())
            do! call.RequestStream.WriteAsync(Maintenance.RestoreMessage(Info = Maintenance.RestoreInfo(Table = bytes "default")))
            do! untilFrozen node
            call.Dispose()
            let! _ = untilWritable node
            ()
        })

let private severalTables =
    onlySimulated "a restore of several tables freezes the last one while it replaces the first" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let backups = fleet.Path "backups"
            do! runAll node.Run [ "table create later"; "kv put a 1"; "kv put a 1 -t later"; $"backup create {backups}" ]
            let slow = linkToClients fleet node
            let restoring = regatta $"backup restore {backups} --replace --yes --endpoints {Uri(slow.Address).Authority}"
            do! untilFrozen node
            let! put = node.Run "kv put order paid -t later"
            Expect.stringContains put.Errors frozenMessage "a put"
            do! succeeds restoring
            do! runAll node.Run [ "kv put order paid"; "kv put order paid -t later" ]
        })

let private failedCommand =
    onlySimulated "a replacement that fails after a minute has not ended a lease of five seconds" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! lease = grantLease node 5L
            let! _ = node.Put("leased", "1", lease)
            let! finish = beginReplace node (Metadata())
            do! sleep 60_000.
            do! node.Put("order", "paid") |> expectFrozen "a put"
            let! _ = finish true [ "b"; "a" ]
            do! node.Run "kv put order paid" |> succeeds
            do! renew node lease |> expectStatus StatusCode.OK "a renewal"
        })

let private hungUpload =
    onlySimulated "an upload that pauses frees its table, and cannot replace it afterwards" (fun fleet ->
        task {
            let! node = fleet.Leader()
            use call = V1Ext.Backup.BackupClient(node.V1).Replace()
            do! call.RequestStream.WriteAsync(V1Ext.ReplaceRequest(Table = V1Ext.ReplaceTable(Name = "default", MaxDeletePercent = 100u)))
            let! _ = call.ResponseStream.MoveNext CancellationToken.None
            do! sleep 121_000.
            do! node.Run "kv put order paid" |> succeeds
            do! call.RequestStream.WriteAsync(V1Ext.ReplaceRequest(Last = true))
            do! call.ResponseStream.MoveNext CancellationToken.None |> expectStatus StatusCode.Aborted "the replacement"
            do! node.Run "kv get order" |> succeeds
        })

let private hungCommand =
    onlySimulated "a command that sends no heartbeats frees its table, and cannot replace it afterwards" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let backups = V1Ext.Backup.BackupClient node.V1
            use freeze = backups.Freeze(withTestTimeout ())
            let request = V1Ext.FreezeRequest()
            request.Tables.Add "default"
            do! freeze.RequestStream.WriteAsync request
            let! _ = freeze.ResponseStream.MoveNext CancellationToken.None
            do! node.Put("order", "paid") |> expectFrozen "a put"
            let! seconds = untilWritable node
            Expect.isLessThan seconds 35. "the time without writes"
            use call = backups.Replace(withTestTimeout ())
            let table = V1Ext.ReplaceTable(Name = "default", MaxDeletePercent = 100u, Freeze = freeze.ResponseStream.Current.Id)
            do! call.RequestStream.WriteAsync(V1Ext.ReplaceRequest(Table = table, Last = true))
            do! call.ResponseStream.MoveNext CancellationToken.None |> expectStatus StatusCode.Aborted "the replacement"
            do! node.Run "kv get order" |> succeeds
        })

let private pausedNode =
    onlySimulated "a node that stops during an upload frees the table, and cannot replace it when it returns" (fun fleet ->
        task {
            let! home = startSite fleet
            let! finish = beginReplace home[0] (Metadata())
            home[0].Freeze()
            let! seconds = untilWritable home[1]
            Expect.isLessThan seconds 30. "the time without writes"
            home[0].Unfreeze()
            // The pause can also have broken the stream.
            let! _ = statusOf (finish true [ "order" ])
            let! value = home[1].Run "kv get order --consistency site" |> output
            Expect.equal value "paid" "the write"
        })

let private crashedMigration =
    onlySimulated "a migration whose node stops for good frees the empty table" (fun fleet ->
        task {
            let! home = startSite fleet
            let load = V1Ext.Import.ImportClient(home[0].V1).Load(withTestTimeout ())
            do! load.RequestStream.WriteAsync(V1Ext.ImportLoadRequest(Table = "default", Source = "etcd", Revision = 2L, More = true))
            do! fleet.WaitForLog "Table restore/default"
            home[0].Freeze()
            let! seconds = untilWritable home[1]
            Expect.isLessThan seconds 30. "the time without writes"
            home[0].Unfreeze()
        })

let private promotion =
    simulated "a promotion during an upload frees the table at once" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! standby = fleet.Follower home
            let! _ = beginReplace home (Metadata())
            do! runAll standby.Run [ "site promote --yes"; "kv put order paid" ]
        })

let tests =
    [ refusals; admittedEarlier; laggingNode; goBackup; severalTables; failedCommand; hungUpload; hungCommand; pausedNode ]
    @ [ crashedMigration; promotion ]
    |> List.map Tier.medium
    |> testList "frozen tables"
