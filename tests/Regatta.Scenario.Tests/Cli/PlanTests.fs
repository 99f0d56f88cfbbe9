/// R3: a command that can lose data says what, first.
module Regatta.Scenario.Tests.PlanTests

open Expecto
open Regatta.Cli.Running
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private plans =
    simulated "commands that can lose data print a plan, and change nothing with --dry-run or without --yes" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! _ = node.Put("a", "1")
            let location = fleet.Path "backups"
            do! node.Run $"backup create {location}" |> succeeds
            let! _ = node.Put("b", "2")
            let! revision = node.Put("c", "3")

            for command, planned in
                [ "table delete default", $"3 keys at revision {revision}"
                  "kv del a c", "2 keys"
                  "kv del --prefix a", "1 key "
                  $"table revert default --to {revision - 2L}", "delete 2 keys"
                  $"backup restore {location} --replace", $"3 keys at revision {revision}"
                  $"backup restore {location} --replace", "`regatta backup create before-restore --endpoints "
                  "table adopt default", "3 keys"
                  "table adopt default", "`regatta export default-before-adopt.jsonl -t default --consistency site --endpoints "
                  "node remove 1", "remove node 1" ] do
                let! refused = node.Run command
                Expect.equal refused.Code ExitCode.Usage command
                Expect.stringContains refused.Errors "--yes" command
                Expect.stringContains refused.Errors planned command
                let! dry = node.Run $"{command} --dry-run --yes"
                // The leader site has nothing to adopt, and cannot lose its only node.
                let isImpossible = command = "table adopt default" || command = "node remove 1"
                Expect.equal dry.Code (if isImpossible then ExitCode.Failed else ExitCode.Ok) $"{command}: {dry.Errors}"
                Expect.stringContains (dry.Output + dry.Errors) planned command

            let! deleted = node.Run "kv del a c --yes" |> output
            Expect.equal deleted $"revision {revision + 1L}\ndeleted 2" "the first change, with its count"

            let! root = node.Run "access token create root" |> output
            do! node.Run $"access grant root * admin --token={root}" |> succeeds
            do! node.Run $"access grant * default write --token={root}" |> succeeds
            let! blind = node.Run "kv del a z --yes" |> output
            Expect.equal blind $"revision {revision + 2L}" "a client that may only write deletes, and gets no count"
        })

let private leases =
    simulated "a revert skips keys that have or had a lease, and keys that were changed after its plan" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let client = Etcd.Lease.LeaseClient node.Etcd
            let! endedLease = client.LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = 3600L), withTestTimeout ())
            let! liveLease = client.LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = 3600L), withTestTimeout ())

            for key in [ "deleted"; "plain"; "taken"; "written" ] do
                do! node.Run $"kv put {key} old" |> succeeds

            do! node.Run "kv put session old --ttl 1h" |> succeeds
            let! before = node.Put("lock/a", "a", endedLease.ID)
            let! _ = client.LeaseRevokeAsync(Etcd.LeaseRevokeRequest(ID = endedLease.ID), withTestTimeout ())
            let! _ = node.Put("lock/b", "b", liveLease.ID)
            do! node.Run "kv del session" |> succeeds
            let! _ = node.Put("plain", "new")
            let content () = node.Run "kv get --all -o simple" |> output

            let! reverted = node.Run $"table revert default --to {before} --yes" |> output
            let! actual = content ()

            Expect.equal
                actual
                "deleted\told\nlock/b\tb\nplain\told\ntaken\told\nwritten\told"
                "the lock that is held stays, and no other returns"

            Expect.stringContains reverted "changed 1\nskipped 3" "the counts"

            let! locks =
                Etcd.KV
                    .KVClient(node.Etcd)
                    .RangeAsync(Etcd.RangeRequest(Key = bytes "lock/", RangeEnd = bytes "lock0"), withTestTimeout ())

            Expect.equal [ for lock in locks.Kvs -> lock.Key, lock.Lease ] [ bytes "lock/b", liveLease.ID ] "the locks through etcd's API"

            // The plan skips this key for its lease, and the lease ends before the confirmation.
            let! shortLease = client.LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = 3600L), withTestTimeout ())
            let! _ = node.Put("taken", "leased", shortLease.ID)
            let! planned = node.Put("plain", "new")
            let! _ = client.LeaseRevokeAsync(Etcd.LeaseRevokeRequest(ID = shortLease.ID), withTestTimeout ())
            let! _ = node.Put("written", "meanwhile")
            do! node.Run "kv del deleted" |> succeeds
            let request = V1Ext.PastState(Table = bytes "default", Revision = uint64 before, PlannedAt = uint64 planned)
            let! _ = V1Ext.History.HistoryClient(node.V1).RevertAsync(request, withTestTimeout ())
            let! actual = content ()
            Expect.equal actual "lock/b\tb\nplain\told\nwritten\tmeanwhile" "only what the plan has shown is reverted"
        })

let tests = testList "plans" [ Tier.medium plans; Tier.medium leases ]
