/// Table contents that show whether a reader got all of one version.
module Regatta.Scenario.Tests.Replacing

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Protocol
open Regatta.Testing.Sites

let key (number: int) = "k" + number.ToString "D6"

/// Each version lacks the first key of the version before it. The values do not compress.
let private content (count: int) (version: int) =
    let random = Random version
    [| for number in version .. version + count - 1 -> key number, random.GetHexString 100 |]

/// Writes a version to a file in descending order. Returns the command that imports it.
let replaceCommand (fleet: Fleet) (count: int) (version: int) =
    let file = fleet.Path $"{count}-{version}.jsonl"
    File.WriteAllLines(file, [ for key, value in Array.rev (content count version) -> $"""{{"key":"{key}","value":"{value}"}}""" ])
    $"import {file} --replace --yes"

/// Reads the whole table, which must be exactly one version.
let versionAt (count: int) (consistency: V1.Consistency) (node: Node) =
    task {
        let request =
            V1.RangeRequest(Table = bytes "default", Key = bytes "\000", RangeEnd = bytes "\000", Consistency = consistency)

        let! reply = V1.KV.KVClient(node.V1).RangeAsync(request, withTestTimeout ())
        let actual = [| for pair in reply.Kvs -> pair.Key.ToStringUtf8(), pair.Value.ToStringUtf8() |]
        Expect.equal actual.Length count "the number of keys"
        let version = int ((fst actual[0]).Substring 1)
        Expect.isTrue (actual = content count version) $"all records are of version {version}"
        return version
    }

let waitForVersion (count: int) (version: int) (nodes: Node list) =
    task {
        for node in nodes do
            do! eventually $"a node has version {version}" ((=) version) (fun () -> versionAt count V1.Consistency.Local node)
    }

let private isStaging (node: Node) =
    let snapshots = Path.Combine(node.Data, "snapshots")
    Directory.Exists snapshots && Directory.GetDirectories(snapshots, "*.staged").Length > 0

let isBuilding (node: Node) = Directory.GetDirectories(Path.Combine(node.Data, "scratch"), "build*").Length > 0

/// Waits until the node has only the files of the catalogue and one table.
let waitForCleanup (node: Node) =
    until "the node has deleted its other files" (fun () ->
        Task.FromResult(not (isBuilding node || isStaging node) && Directory.GetDirectories(Path.Combine(node.Data, "tables")).Length = 2))

/// Begins to replace the table `default`. The result sends the keys, and returns the call's status.
let beginReplace (node: Node) (headers: Grpc.Core.Metadata) =
    task {
        let call = V1Ext.Backup.BackupClient(node.V1).Replace(headers, deadlineIn testTimeout)
        do! call.RequestStream.WriteAsync(V1Ext.ReplaceRequest(Table = V1Ext.ReplaceTable(Name = "default")))
        let! _ = call.ResponseStream.MoveNext CancellationToken.None

        return
            fun (isLast: bool) (keys: string list) ->
                task {
                    use _ = call
                    let request = V1Ext.ReplaceRequest(Last = isLast)
                    request.Records.AddRange [ for key in keys -> V1Ext.ReplaceRecord(Key = bytes key, Value = bytes "new") ]
                    do! call.RequestStream.WriteAsync request
                    do! call.RequestStream.CompleteAsync()
                    return! fullStatusOf (call.ResponseStream.MoveNext CancellationToken.None)
                }
    }

let grantLease (node: Node) (ttl: int64) =
    task {
        let! lease = Etcd.Lease.LeaseClient(node.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = ttl), withTestTimeout ())
        return lease.ID
    }

/// A way to the node's API that is slow enough for a test to act between the steps of a command.
let linkToClients (fleet: Fleet) (node: Node) =
    let link = fleet.Link()
    link.ForwardTo(Some node.Ports.Clients)
    link.Delay(TimeSpan.FromMilliseconds 700.)
    link
