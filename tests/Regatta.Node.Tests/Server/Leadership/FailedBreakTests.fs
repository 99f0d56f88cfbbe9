/// A leader site starts from older data, and its history break cannot be made at first.
module Regatta.Node.Tests.FailedBreakTests

open System
open Expecto
open Grpc.Core
open Regatta.Core
open Regatta.Protocol.V1
open Regatta.Storage.DataDirectory

/// Leaves the tables t and u in a directory that counts as a restored copy.
let private restored (path: string) =
    task {
        do!
            task {
                use! node = Nodes.start path [ "tables.names", "t,u" ]
                let! _ = node.Put("t", "k", "old")
                ()
            }

        use directory = NodeDirectory.OpenOrCreate(path, NodeRole.Leader, 1L)
        directory.SetMayLackWrites true
    }

let private expectBreak (node: RunningNode) (table: string) =
    task {
        let! revision = node.Put(table, "k", "new")
        Expect.isGreaterThan (int64 revision) HistoryBreak.MinTargetRevision $"the next revision of {table}"
    }

let private refused (group: string) =
    Nodes.test $"that the group '{group}' refuses holds writes, and is retried" (fun () ->
        task {
            use scratch = new TempDirectory()
            do! restored scratch.Path
            use! node = Nodes.startWith _.Set(group, HasFullDisk) scratch.Path []
            let put = PutRequest(Table = Bytes.text "t", Key = Bytes.text "k")
            let! status = Status.ofCall (node.Clients.Kv.PutAsync(put, deadline = DateTime.UtcNow.AddSeconds 3.).ResponseAsync)
            Expect.contains [ StatusCode.Unavailable; StatusCode.DeadlineExceeded ] status.StatusCode status.Detail
            Expect.exists node.Node.NotReadyReasons _.Contains("history break") "why the node is not ready"
            node.Host.Set(group, Works)
            do! expectBreak node "t"
        })

let private unopened =
    Nodes.test "is made at a later start if the table could not be opened, and only in that table" (fun () ->
        task {
            use scratch = new TempDirectory()
            do! restored scratch.Path

            let! before =
                task {
                    use! node = Nodes.startWith _.Damage("t", "unreadable") scratch.Path []
                    do! expectBreak node "u"
                    return! node.Put("u", "k", "1")
                }

            use! node = Nodes.start scratch.Path []
            do! expectBreak node "t"
            let! after = node.Put("u", "k", "2")
            Expect.equal after (before + 1UL) "the other table has no second break"
        })

let tests = testList "a history break" [ refused "catalogue"; refused "t"; unopened ]
