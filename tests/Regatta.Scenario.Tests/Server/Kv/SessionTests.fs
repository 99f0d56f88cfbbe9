/// G3 to G5 at a site that is cut off, and after its forced promotion.
module Regatta.Scenario.Tests.SessionTests

open System.IO
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private promoteCommand = "site promote --force --yes"

/// Both sites have `key` with the values `old` and then `current`, and the table `other`.
let private partitioned (name: string) (body: Fleet -> Node -> Node -> Task<unit>) =
    simulated name (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! runAll leader.Run [ "table create other"; "kv put key old"; "kv put key current" ]
            let! follower = fleet.Follower leader
            do! untilPrints "current" (fun () -> follower.Run "kv get key")
            leader.Link.Close()
            follower.Link.Close()
            do! body fleet leader follower
        })

let private expectFailure (reason: string) (running: Task<Outcome>) =
    task {
        let! outcome = running
        Expect.stringContains outcome.Errors reason "the error"
        Expect.notEqual outcome.Code 0 "the exit code"
    }

let private deletions =
    partitioned "the plan of a deletion does not count the keys of a site that is cut off" (fun _ _ follower ->
        task {
            for command in [ "table delete other"; "kv del --prefix a -t other" ] do
                let! plan = follower.Run $"{command} --dry-run"
                Expect.stringContains (plan.Output + plan.Errors) "an unknown number of keys" command
        })

let private reverts =
    partitioned "a revert advances its session, and is refused if that has seen a lost write" (fun fleet leader follower ->
        task {
            let session = fleet.Path "session"
            do! leader.Run $"table revert default key --session {session}" |> succeeds
            let headers = Metadata()
            headers.Add("regatta-session", "")
            let past = V1Ext.PastState(Table = bytes "default", Revision = 2UL)
            use ofTable = V1Ext.History.HistoryClient(leader.V1).RevertAsync(past, headers)
            let! _ = ofTable.ResponseAsync
            File.WriteAllText(fleet.Path "table", ofTable.GetTrailers().GetValue "regatta-session")
            do! follower.Run promoteCommand |> succeeds

            for file in [ session; fleet.Path "table" ] do
                do! follower.Run $"table revert default key --session {file}" |> expectFailure "discarded"
        })

let private merged =
    partitioned "merged tokens do not hide a lost write, even if a call for another table has merged them" (fun fleet leader follower ->
        task {
            let write (node: Node) name = node.Run $"kv put {name} 1 --session {fleet.Path name}" |> succeeds

            let readWith (names: string list) =
                task {
                    let headers, file = Metadata(), fleet.Path "merged"
                    names |> List.iter (fun name -> headers.Add("regatta-session", File.ReadAllText(fleet.Path name).Trim()))
                    use call = V1.KV.KVClient(follower.V1).RangeAsync(V1.RangeRequest(Table = bytes "other", Key = bytes "key"), headers)
                    let! _ = call.ResponseAsync
                    File.WriteAllText(file, call.GetTrailers().GetValue "regatta-session")
                    return! follower.Run $"kv get key --session {file}"
                }

            do! write leader "lost"
            do! follower.Run promoteCommand |> succeeds
            do! write follower "first"
            do! write follower "second"
            do! readWith [ "first"; "second" ] |> succeeds
            do! readWith [ "first"; "lost"; "second" ] |> expectFailure "from before a recovery"
            do! follower.Run $"""kv get key --session {fleet.Path "merged"}""" |> succeeds
        })

let private lostTable =
    partitioned "a session that has seen a lost table is refused once" (fun fleet leader follower ->
        task {
            let session = fleet.Path "session"
            do! runAll leader.Run [ "table delete default --yes"; "table create default"; $"kv put key lost --session {session}" ]
            do! follower.Run promoteCommand |> succeeds
            do! follower.Run $"kv get key --session {session}" |> expectFailure "discarded"
            do! follower.Run $"kv get key --session {session}" |> succeeds
        })

let private newTable =
    partitioned "a read with a bound is not told that a new table is missing" (fun _ leader follower ->
        task {
            do! runAll leader.Run [ "table create new"; "kv put key 1 -t new" ]

            for bound in [ "--max-staleness 1ms"; "--min-revision 1 --forward"; "--min-revision 1"; "--revision 1" ] do
                do! follower.Run $"kv get key -t new {bound} --timeout 2s" |> expectFailure "leader site"

            use watch = V1.KV.KVClient(follower.V1).Watch(withTestTimeout ())
            let create = V1.CreateWatch(WatchId = 1L, Table = bytes "new", Key = bytes "key", StartRevision = 1UL)
            do! watch.RequestStream.WriteAsync(V1.WatchRequest(Create = create))
            let! _ = watch.ResponseStream.MoveNext System.Threading.CancellationToken.None
            Expect.stringContains (string watch.ResponseStream.Current) "has not reached this node yet" "a watch from a revision"

            let waiting = follower.Run "kv get key -t new --min-revision 1"
            do! sleep 500.
            leader.Reconnect()
            let! value = output waiting
            Expect.equal value "1" "the read that has waited for the table"
            do! follower.Run "kv get key -t typo --min-revision 1" |> expectFailure "not found"
        })

/// Reads `key` with a session's file and `min_revision`.
let private readBoth (node: Node) (session: string) (minRevision: int64) (forwards: bool) : Task =
    let headers = Metadata()
    headers.Add("regatta-session", File.ReadAllText(session).Trim())
    if forwards then headers.Add("regatta-forward", "true")
    let request = V1.RangeRequest(Table = bytes "default", Key = bytes "key", MinRevision = uint64 minRevision)
    V1.KV.KVClient(node.V1).RangeAsync(request, headers, deadlineIn testTimeout).ResponseAsync

let private bothBounds =
    onlySimulated "a lagging node checks both the session and min_revision for a lost write, whichever is lower" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! next = fleet.Follower leader
            let! lagging = fleet.Follower leader
            do! untilPrints "3 sites" (fun () -> next.Run "status")
            leader.Link.Close()
            let lostSession, keptSession = fleet.Path "lost", fleet.Path "kept"
            let! lostRevision = leader.Put("key", "lost")
            do! leader.Run $"kv put key lost --session {lostSession}" |> succeeds
            do! leader.Stop()
            lagging.DelayCommits("default", System.TimeSpan.FromSeconds 20.)
            do! runAll next.Run [ promoteCommand; $"kv put key kept --session {keptSession}" ]
            let! keptRevision = next.Put("key", "kept")
            do! untilPrints "kept" (fun () -> lagging.Run "kv get key --consistency global")
            let! forwarded = readBoth lagging keptSession lostRevision true |> fullStatusOf
            Expect.stringEnds forwarded.Detail "read without min_revision" "the lost revision, at the leader site"
            let! waited = readBoth lagging lostSession keptRevision false |> fullStatusOf
            Expect.stringContains waited.Detail "discarded" "the lost session, after the wait"
        })

let private tokenIn (file: string) =
    let _, token, _ = Sessions.SessionToken.TryParse(System.MemoryExtensions.AsSpan(File.ReadAllText(file).Trim()))
    nonNull token

let private manyMerged =
    partitioned "tokens of many recovered tables can be merged, and a client's session drops the notes" (fun fleet _ follower ->
        task {
            do! follower.Run promoteCommand |> succeeds
            let tables = [ for index in 1..25 -> $"t{index}" ]
            do! runAll follower.Run [ for table in tables -> $"table create {table}" ]
            let files = [ fleet.Path "first"; fleet.Path "second" ]

            do!
                runAll
                    follower.Run
                    [ for file in files do
                          for table in tables -> $"kv put key 1 -t {table} --session {file}" ]

            let first, second = File.ReadAllText(files[0]).Trim(), File.ReadAllText(files[1]).Trim()
            let headers = Metadata()
            headers.Add("regatta-session", $"{first},{second}")
            use call = V1.KV.KVClient(follower.V1).RangeAsync(V1.RangeRequest(Table = bytes "t1", Key = bytes "key"), headers)
            let! _ = call.ResponseAsync
            Expect.equal (call.GetTrailers().GetValue "regatta-session") second "the merged token"

            let files = [ fleet.Path "third"; fleet.Path "fourth" ]
            do! runAll follower.Run [ for file in files -> $"kv put key 1 -t t1 --session {file}" ]
            let texts = [ for file in files -> File.ReadAllText(file).Trim() ]

            File.WriteAllText(files[0], string ((tokenIn files[0]).Join(tokenIn files[1])))
            do! follower.Run $"kv get key -t t1 --session {files[0]}" |> succeeds
            Expect.equal (File.ReadAllText(files[0]).Trim()) texts[1] "the client's token"
        })

let private fenced =
    simulated "a revert at a fenced site says that the histories differ" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let! _ = leader.Put("key", "first")
            do! leader.Stop()
            let restore = leader.ImageDisk()
            do! leader.Start()
            let! lostRevision = leader.Put("key", "lost")
            do! follower.WaitForRevision lostRevision
            do! follower.Stop()
            do! leader.Stop()
            restore ()
            do! leader.Start()
            do! runAll leader.Run [ "kv put key other"; "kv put key last" ]
            do! follower.Start()
            do! follower.Run "table revert default key --timeout 5s" |> expectFailure "restored from an older backup"
        })

/// Expects the value as the first change that `kv watch` prints, from the revision that `kv put` has printed.
let private watchUntil (value: string) (node: Node) (table: string) (written: string) =
    task {
        use printed = new MemoryStream()
        use errors = new OutputBuffer()
        use interrupt = new System.Threading.CancellationTokenSource()
        let line = $"kv watch key -t {table} --from-{written} --endpoints {node.Endpoint}"
        let watching = start (List.ofArray (line.Split ' ')) printed errors interrupt.Token
        let text () = System.Text.Encoding.UTF8.GetString(printed.ToArray())
        do! until "the watch prints or ends" (fun () -> Task.FromResult(watching.IsCompleted || text () <> ""))
        interrupt.Cancel()
        let! _ = watching
        Expect.stringContains (text () + errors.ToString()) $"key\t{value}" "the first change"
    }

let private undone =
    onlySimulated "sessions and watches wait at a lagging site if a promotion has undone a recreation or a deletion" (fun fleet ->
        task {
            Expect.equal Sessions.SeenTable.LowestBreak Regatta.Core.HistoryBreak.MinTargetRevision "the lowest break"
            let! leader = fleet.Leader()
            do! runAll leader.Run [ "table create recreated"; "table create deleted" ]
            let! next = fleet.Follower leader
            do! untilPrints "Healthy: 2 sites" (fun () -> leader.Run "status")
            let! lagging = fleet.Follower leader
            do! untilPrints "Healthy: 3 sites" (fun () -> next.Run "status")
            do! next.Stop()
            let lostFile, keptFile, both = fleet.Path "lost", fleet.Path "kept", fleet.Path "both"
            do! runAll leader.Run [ "table delete deleted --yes"; "table delete recreated --yes"; "table create recreated" ]
            do! leader.Run $"kv put key lost -t recreated --session {lostFile}" |> succeeds
            do! untilPrints "lost" (fun () -> lagging.Run "kv get key -t recreated")
            do! leader.Stop()
            lagging.Link.Close()
            next.Launch()
            next.Link.Close()
            do! next.WaitForReady()
            do! runAll next.Run [ promoteCommand; $"kv put key kept -t deleted --session {keptFile}" ]
            let! written = next.Run $"kv put key kept -t recreated --session {keptFile} -o simple" |> output
            do! lagging.Run $"kv watch key -t recreated --from-{written}" |> expectFailure "has not reached this node yet"
            File.WriteAllText(both, string ((tokenIn lostFile).Join(tokenIn keptFile)))

            for session in [ keptFile; both ] do
                do!
                    lagging.Run $"kv get key -t recreated --session {session} --timeout 2s"
                    |> expectFailure "has not reached this node yet"

            do! lagging.Run $"kv get key -t deleted --session {keptFile} --timeout 2s" |> expectFailure "has not reached"
            let watching = watchUntil "kept" lagging "recreated" written
            next.Reconnect()
            lagging.Reconnect()
            do! watching

            for table in [ "recreated"; "deleted" ] do
                let! value = lagging.Run $"kv get key -t {table} --session {keptFile}" |> output
                Expect.equal value "kept" table

            do! lagging.Run $"kv get key -t recreated --session {both}" |> expectFailure "before a recovery"
        })

let private recreated =
    onlySimulated "a watch from a revision of a recreated table waits for it at a lagging site" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! leader.Run "table create other" |> succeeds
            let! follower = fleet.Follower leader
            leader.Link.Close()
            do! runAll leader.Run [ "table delete other --yes"; "table create other" ]
            let! written = leader.Run "kv put key new -t other -o simple" |> output
            let watching = watchUntil "new" follower "other" written
            do! sleep 500.
            leader.Reconnect()
            do! watching
        })

let tests =
    testList "sessions" [ deletions; reverts; merged; lostTable; newTable; bothBounds; manyMerged; fenced; undone; recreated ]
