/// Disaster drills: three sites, of which one after the other becomes the leader site, planned or because the former one is lost, while clients write
/// at all of them. After each drill every acknowledged write must be accounted for.
module Regatta.EndToEnd.Tests.DrillTests

open System
open System.Collections.Generic
open System.Diagnostics
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

type private Drill =
    | Planned
    /// The leader site is gone, and returns later.
    | Killed
    /// It is not gone, and goes on as if nothing had happened.
    | Paused
    /// Nobody reaches it, and it accepts writes.
    | CutOff
    | KilledWhileHandingOver

let private timeout = TimeSpan.FromSeconds 60.0

let private randomDelay (random: Random) (maxMs: int) =
    Task.Delay(TimeSpan.FromMilliseconds(float (random.Next maxMs)), TimeProvider.System)

/// A site of one node, which other sites reach through a link.
type private Site(name: string, node: Node) =
    let client = new Client(node.Ports.Clients, Launch.table, TimeSpan.FromSeconds 10.0)
    member _.Name = name
    member _.Client = client
    member _.Node = node

    /// The writes that the site has given up, and what it keeps of them on disk.
    member _.Surplus() =
        task {
            let quarantined =
                match DirectoryInfo(Path.Combine(node.Data, "quarantine")) with
                | directory when directory.Exists ->
                    [ for group in directory.GetDirectories() do
                          let states = Path.Combine(group.FullName, "states")
                          if Directory.Exists states && Directory.GetDirectories(states).Length > 0 then group ]
                | _ -> []

            let! writes = client.Surplus()
            return writes, quarantined
        }

    interface IDisposable with
        member _.Dispose() = (client :> IDisposable).Dispose()

/// What clients know about their writes. Each write has a key of its own.
type private WriteLedger() =
    let acknowledged = Dictionary<string, int64>()
    let mutable number = 0

    /// Writes at a site until cancelled. Returns how long the slowest acknowledged write took.
    member _.Write(site: Site, cancellation: CancellationToken) =
        task {
            let mutable slowest = TimeSpan.Zero

            while not cancellation.IsCancellationRequested do
                let key = $"{site.Name}-{Interlocked.Increment &number}"
                let stopwatch = Stopwatch.StartNew()

                try
                    let! revision = site.Client.Put(key, "v")
                    slowest <- max slowest stopwatch.Elapsed
                    lock acknowledged (fun () -> acknowledged.Add(key, revision))
                with :? RpcException ->
                    // The site is down, or does not reach the leader site.
                    do! Task.Delay(Readers.retryDelay, TimeProvider.System)

            return slowest
        }

    member _.Count = acknowledged.Count

    /// The writes that are neither in the table nor among those that a site has given up, or are there with another revision.
    member _.Missing(table: TableState, surplus: Dictionary<string, int64>) =
        [ for KeyValue(key, revision) in acknowledged do
              let tableRevision = table.Keys.TryFind key |> Option.map _.Modified

              let surplusRevision = if surplus.ContainsKey key then Some surplus[key] else None

              match tableRevision, surplusRevision with
              | Some at, None when at = revision -> ()
              | None, Some at when at = revision -> ()
              | _ -> $"{key} at revision {revision}: in the table %A{tableRevision}, given up %A{surplusRevision}" ]

type private DrillRunner(sites: Site list, random: Random) =
    let ledger = WriteLedger()
    let surplus = Dictionary<string, int64>()
    let mutable count = 0
    let mutable leader = sites.Head
    let handovers = List<TimeSpan>()
    let waits = List<TimeSpan>()
    let takeovers = List<TimeSpan>()

    let fail description : 'a =
        let outputs = sites |> List.map (fun site -> $"--- {site.Name} printed last:{Environment.NewLine}{site.Node.Log}")
        failtest (String.concat Environment.NewLine ($"{description} (seed {Seed.current})" :: outputs))

    /// Repeats a question until there is an answer.
    let until (description: unit -> string) (poll: unit -> Task<'a option>) =
        task {
            let stopwatch = Stopwatch.StartNew()
            let mutable answer = None

            while Option.isNone answer do
                let! next = poll ()
                answer <- next
                if next.IsNone && stopwatch.Elapsed > timeout then fail $"after {timeout}: {description ()}"
                if next.IsNone then do! Task.Delay(Readers.retryDelay, TimeProvider.System)

            return answer.Value
        }

    let promote (site: Site) force =
        task {
            let stopwatch = Stopwatch.StartNew()
            let! _ = site.Client.Promote force
            leader <- site
            return stopwatch.Elapsed
        }

    let takeOver (next: Site) =
        task {
            let! time = promote next true
            takeovers.Add time
            do! randomDelay random 300
        }

    let run drill (next: Site) =
        task {
            let formerLeader = leader

            match drill with
            | Planned ->
                let! time = promote next false
                handovers.Add time
            | Killed ->
                do! formerLeader.Node.Process.Kill()
                do! takeOver next
                formerLeader.Node.Launch()
            | Paused ->
                formerLeader.Node.Process.Pause()
                do! takeOver next
                formerLeader.Node.Process.Resume()
            | CutOff ->
                formerLeader.Node.Link.Close()
                do! randomDelay random 300
                do! takeOver next
                formerLeader.Node.Reconnect()
            | KilledWhileHandingOver ->
                let handover = next.Client.Promote false
                do! randomDelay random 60
                do! formerLeader.Node.Process.Kill()

                try
                    let! _ = handover
                    leader <- next
                with :? RpcException ->
                    do! takeOver next

                formerLeader.Node.Launch()
        }

    /// All sites have the same history and content. Returns the table.
    let converge () =
        task {
            for site in sites do
                do! site.Node.WaitForReady()

            let mutable last = []

            let! _ =
                until (fun () -> $"the sites differ: %A{last}") (fun () ->
                    task {
                        let! answers = sites |> List.map (fun site -> site.Client.Hashes()) |> Task.WhenAll
                        let states = [ for answer in answers -> [ for node in answer.Nodes -> node.Revision, node.Hash, node.ChainHash ] ]
                        last <- states
                        return if (List.distinct states).Length = 1 then Some() else None
                    })

            return! sites.Head.Client.Dump()
        }

    let audit description (table: TableState) =
        task {
            let mutable missing = []

            do!
                // A site moves its former state after it was replaced.
                until
                    (fun () ->
                        String.concat
                            Environment.NewLine
                            ($"{description}: acknowledged writes without account:" :: List.truncate 10 missing))
                    (fun () ->
                        task {
                            let! surplusWrites = sites |> List.map (fun site -> site.Surplus()) |> Task.WhenAll

                            for writes, quarantined in surplusWrites do
                                for key, revision in writes do
                                    surplus[key] <- revision

                                // As an operator does who has seen it.
                                for directory in quarantined do
                                    directory.Delete true

                            missing <- ledger.Missing(table, surplus)
                            return if missing.IsEmpty then Some() else None
                        })
        }

    member _.Run(drill: Drill) =
        task {
            let others = sites |> List.except [ leader ]
            let next = others[random.Next others.Length]
            count <- count + 1
            let description = $"drill {count}: %A{drill}, from {leader.Name} to {next.Name}"
            use cancellation = new CancellationTokenSource()
            let writers = sites |> List.map (fun site -> ledger.Write(site, cancellation.Token))
            do! randomDelay random 300
            do! run drill next
            do! randomDelay random 300
            cancellation.Cancel()
            let! slowest = Task.WhenAll writers
            if drill = Planned then waits.Add(Array.max slowest)
            let! table = converge ()
            do! audit description table
        }

    member _.Summary =
        let maxOf (times: List<TimeSpan>) = if times.Count = 0 then 0.0 else (Seq.max times).TotalSeconds

        $"{count} drills: {ledger.Count} acknowledged writes, 0 without account; planned in at most {maxOf handovers:f2} s, "
        + $"the slowest write took {maxOf waits:f2} s; after a disaster in at most {maxOf takeovers:f2} s"

let private drills count (fleet: Fleet) =
    task {
        let random = Random Seed.current
        let! leader = fleet.Leader(named "first")
        let! followers = Task.WhenAll [ for name in [ "second"; "third" ] -> fleet.Follower(leader, named name) ]
        use first = new Site("first", leader)
        use second = new Site("second", followers[0])
        use third = new Site("third", followers[1])
        let sites = [ first; second; third ]

        for site in sites do
            do! site.Client.WaitForRevision 0L

        let drills = DrillRunner(sites, random)
        // Each kind as often as the others, and first planned ones, after which all sites know each other.
        let kinds = [ Planned; Killed; Paused; CutOff; KilledWhileHandingOver ]
        let order = [| for number in 0 .. count - 1 -> kinds[number % kinds.Length] |]
        random.Shuffle order

        for drill in Seq.append [ Planned; Planned ] order do
            do! drills.Run drill

        Report.record drills.Summary
    }

let tests =
    testList
        "a new leader site"
        [ onProcesses "accounts for every acknowledged write, whatever happens to the former one" (drills (Scale.pick 3 200)) ]
