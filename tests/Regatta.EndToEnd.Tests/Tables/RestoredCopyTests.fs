/// Tests of a site after an operator has restored older copies of data directories.
module Regatta.EndToEnd.Tests.RestoredCopyTests

open System
open System.Diagnostics
open System.IO
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private timeout = TimeSpan.FromSeconds 120.0

let private copy (source: string) (target: string) =
    if Directory.Exists target then Directory.Delete(target, true)
    Machine.runOrFail "cp" [ "-a"; source; target ] |> ignore

/// A site of three whose nodes are stopped in good order when their directories are changed.
type private RestorableSite() =
    let site = new Site([])
    member _.Site = site
    member _.Directory(index: int) = site.Data index

    member _.Stop(indexes: int list) =
        task {
            let! codes = indexes |> List.map (fun index -> site.Node(index).Terminate timeout) |> Task.WhenAll
            Expect.allEqual codes 0 "exit codes"
        }

    member _.Copy(name: string, indexes: int list) =
        for index in indexes do
            copy (site.Data index) (site.Data index + name)

    member _.Restore(name: string, indexes: int list) =
        // The specification does not cover restored copies of disks, so traces are not checked.
        site.EndTraces()

        for index in indexes do
            copy (site.Data index + name) (site.Data index)

    member _.Write(through: int, keys: string list) =
        task {
            let mutable last = 0L

            for key in keys do
                let! revision = site.Clients[through].Put(key, key)
                last <- revision

            return last
        }

    /// Every node answers a linearizable read of these keys in the same way, and all hash the same content.
    member _.ExpectConsistent(keys: string list) =
        task {
            let! revision = site.WaitForAgreement()
            // A node that was ready may have found since that it differs.
            do! site.WaitUntilReady()

            for key in keys do
                let! answers = site.Clients |> Array.map (fun client -> client.Get(key, true)) |> Task.WhenAll
                Expect.hasLength (answers |> Array.map snd |> Array.distinct) 1 $"linearizable reads of {key}"

            // A restarted node is ready once it reaches the leader. The other follower may connect to it later.
            let isConnected (reply: Regatta.Protocol.V1Ext.TableHashResponse) =
                reply.Nodes |> Seq.forall (fun node -> not (node.Error.Contains "did not answer"))

            do! eventually "node 1 reaches the others" isConnected site.Clients[0].Hashes
            let! hashes = site.Clients[0].Hashes()
            Expect.hasLength (hashes.Nodes |> Seq.map _.Hash |> Seq.distinct |> List.ofSeq) 1 $"content at revision {revision}: {hashes}"
        }

    interface IDisposable with
        member _.Dispose() = (site :> IDisposable).Dispose()

let private keys prefix = [ for number in 1..10 -> $"{prefix}-{number}" ]

let private majority =
    taskCase
        "two of three nodes get older copies, accept writes, and meet the third one: all end equal, and the lost revisions are logged"
        (fun () ->
            task {
                use operator = new RestorableSite()
                let site = operator.Site
                do! site.StartAll()
                let! before = operator.Write(0, keys "before")
                let! _ = site.WaitForAgreement()
                do! operator.Stop Site.All
                operator.Copy("-old", Site.All)
                do! site.StartAll()
                let! _ = operator.Write(0, keys "lost")
                let! _ = site.WaitForAgreement()
                do! operator.Stop Site.All
                operator.Restore("-old", [ 1; 2 ])
                site.Start 1
                site.Start 2

                for index in [ 1; 2 ] do
                    do! site.Node(index).WaitForReady()

                let! _ = operator.Write(1, keys "after")
                site.Start 0
                do! site.WaitUntilReady()
                do! operator.ExpectConsistent(keys "lost" @ keys "after")
                let! statuses = site.Clients |> Array.map _.Status() |> Task.WhenAll
                let errors = statuses |> Seq.collect _.Errors |> List.ofSeq

                // The new history is longer by its breaks. The third node may apply those entries before it has compared its history.
                let reports (error: string) =
                    let regexMatch = Text.RegularExpressions.Regex.Match(error, $@"revisions {before + 1L} to (\d+) were lost at")
                    regexMatch.Success && int64 regexMatch.Groups[1].Value >= before + 10L

                Expect.exists errors reports $"what the site says: %A{errors}"
            })

let private oneNode =
    taskCase "one of three nodes gets an older copy: no acknowledged write is lost" (fun () ->
        task {
            use operator = new RestorableSite()
            let site = operator.Site
            do! site.StartAll()
            let! _ = operator.Write(0, keys "before")
            do! operator.Stop [ 2 ]
            operator.Copy("-old", [ 2 ])
            site.Start 2
            do! site.Node(2).WaitForReady()
            let! last = operator.Write(0, keys "later")
            let! _ = site.WaitForAgreement()
            do! operator.Stop [ 2 ]
            operator.Restore("-old", [ 2 ])
            site.Start 2
            do! site.WaitUntilReady()
            do! operator.ExpectConsistent(keys "before" @ keys "later")
            let! revision, stored = site.Clients[2].Get("later-10", true)
            Expect.equal (revision, Option.map _.Value stored) (last, Some "later-10") "the last write at the node with the copy"
        })

let private threeMoments =
    longTaskCase "three nodes get copies of different times: they end equal, with everything that a majority of the copies has" (fun () ->
        task {
            use operator = new RestorableSite()
            let site = operator.Site
            do! site.StartAll()

            for moment in Site.All do
                let! _ = operator.Write(0, keys $"moment{moment}")
                let! _ = site.WaitForAgreement()
                do! operator.Stop Site.All
                operator.Copy("-old", [ moment ])
                do! site.StartAll()

            let! _ = operator.Write(0, keys "lost")
            do! operator.Stop Site.All
            operator.Restore("-old", Site.All)
            do! site.StartAll()
            let! _ = operator.Write(0, keys "after")
            do! operator.ExpectConsistent(keys "moment0" @ keys "moment1" @ keys "moment2" @ keys "lost" @ keys "after")
            let! _, stored = site.Clients[0].Get("moment1-10", true)
            Expect.equal (Option.map _.Value stored) (Some "moment1-10") "what two of the three copies have"
        })

let private oneTable =
    taskCase
        "an older copy of one table's directory on one node is refused by name, or repaired from the log; the other tables are served"
        (fun () ->
            task {
                use scratch = new TempDirectory()
                use operator = new RestorableSite()
                let site = operator.Site
                do! site.StartAll()
                let! _ = operator.Write(0, keys "before")
                let! status = site.Clients[0].Status()
                let group = status.Tables[Launch.table].GroupId
                let table = Path.Combine(operator.Directory 2, "tables", string group)
                do! operator.Stop [ 2 ]
                copy table (scratch.PathOf "table")
                site.Start 2
                do! site.Node(2).WaitForReady()
                let! _ = operator.Write(0, keys "later")
                let! _ = site.WaitForAgreement()
                do! operator.Stop [ 2 ]
                site.EndTraces()
                copy (scratch.PathOf "table") table
                site.Start 2
                let isRefused (text: string) = text.Contains("cannot be opened", StringComparison.Ordinal)

                match! site.Node(2).WaitForStartup isRefused with
                | Ready -> do! operator.ExpectConsistent(keys "later")
                | NotReady text -> Expect.stringContains text table "it names the directory"
                | Ended -> site.Fail "node 3 has ended"
            })

/// A single node has no peers with newer data, but its follower site has.
let private alone =
    onRealNodes "a single-node leader site gets an older copy: its follower site does not adopt the older state" (fun fleet ->
        task {
            let! leader = fleet.Leader()

            let stop () =
                task {
                    do! leader.Stop()
                    Expect.equal leader.ExitCode (Some 0) "exit code"
                }

            let! _ = leader.Put("before", "1")
            do! stop ()
            let restore = leader.CopyDisk()
            do! leader.Start()
            let! lost = leader.Put("later", "2")
            let! follower = fleet.Follower leader
            use reader = Rounds.client follower.Ports
            do! reader.WaitForRevision lost
            do! stop ()
            restore ()
            do! leader.Start()
            do! fleet.WaitForLog "is a copy"
            do! reader.Following |> eventually "the table is fenced" (fun table -> table.State = Following.Types.State.Fenced)
            let! next = leader.Put("other", "3")
            Expect.isGreaterThan next (lost + 1_000_000_000L) "the leader site continues after a history break"
            let! _, retained = reader.Get("later", false)
            Expect.equal (retained |> Option.map _.Value) (Some "2") "what the follower site has stays"
        })

let tests = testList "older copies of data directories" [ oneNode; majority; threeMoments; oneTable; alone ]
