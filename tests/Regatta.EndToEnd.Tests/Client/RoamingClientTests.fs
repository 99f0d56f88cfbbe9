/// Sessions, GLOBAL reads and watches that switch between the nodes of three sites, while nodes are killed, paused and disconnected.
module Regatta.EndToEnd.Tests.RoamingClientTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

type private Fault =
    | Kill of site: int
    | Pause of site: int
    | MoveLeader of site: int
    | CutLinks
    | SetClock

let private kinds =
    [| Kill 0
       Kill 1
       Kill 2
       Pause 0
       Pause 0
       Pause 1
       Pause 1
       Pause 2
       MoveLeader 0
       MoveLeader 1
       CutLinks
       CutLinks
       SetClock
       SetClock |]

let private milliseconds (random: Random) minMs maxMs = TimeSpan.FromMilliseconds(float (random.Next(minMs, maxMs)))

/// A leader site of three, a follower site of three, and one of one.
type private ThreeSites(two: TwoSites, remoteSite: Node, clocks: NodeClocks) =
    let nodes = two.Leader.Nodes @ two.Follower.Nodes @ [ remoteSite ]
    do nodes |> List.iter (fun node -> node.Prefix <- clocks.NextPrefix())
    member _.Two = two
    member _.Remote = remoteSite
    member _.Clocks = clocks
    member _.Ports = nodes |> List.map _.Ports.Clients

let private injectFault (sites: ThreeSites) (random: Random) fault =
    task {
        let site number = if number = 0 then sites.Two.Leader else sites.Two.Follower

        match fault with
        | Kill 2 ->
            do! sites.Remote.Process.Kill()
            do! Task.Delay(milliseconds random 1 300, TimeProvider.System)
            do! sites.Remote.Start()
        | Kill number ->
            let node = random.Next 3
            do! (site number).Kill [ node ]
            do! Task.Delay(milliseconds random 1 300, TimeProvider.System)
            (site number).Start node
            do! (site number).WaitUntilReady()
        | Pause number ->
            let node = if number = 2 then sites.Remote.Process else (site number).Node(random.Next 3)
            node.Pause()

            do!
                Task.Delay(
                    milliseconds random 100 (Scale.pick 1000 10_000 / (if random.Next 4 = 0 then 1 else 10) |> max 101),
                    TimeProvider.System
                )

            node.Resume()
        | MoveLeader number ->
            try
                let! leader = (site number).Leader()
                let! _ = (site number).Clients[leader].MoveLeader(1 + random.Next 3)
                ()
            with :? Grpc.Core.RpcException ->
                // It cannot be moved just now.
                ()
        | CutLinks ->
            for link in sites.Two.Links do
                link.CutAtRandom(random, 30_000)
                link.ResetConnections()

            do! Task.Delay(milliseconds random 1 500, TimeProvider.System)

            for link in sites.Two.Links do
                link.CutAfter None
                link.ResetConnections()
        | SetClock ->
            if NodeClocks.CanBeSet then
                sites.Clocks.Jump(random.Next sites.Clocks.Count, TimeSpan.FromSeconds(float (random.Next(-3600, 3601))))

        do! Task.Delay(milliseconds random 1 200, TimeProvider.System)
    }

let private hop () =
    task {
        use scratch = new TempDirectory()
        use two = new TwoSites([])
        use fleet = Fleet.Real OwnProcesses
        let sites = ThreeSites(two, fleet.FollowerSite(two.Leader.Nodes, 1, []).Head, NodeClocks scratch)
        let random = Random Seed.current
        do! sites.Two.Leader.StartAll()
        do! sites.Two.Follower.StartAll()
        do! sites.Remote.Start()

        if NodeClocks.CanBeSet then
            // The last one, which is the far site's: to see that it works.
            sites.Clocks.Jump(sites.Clocks.Count - 1, TimeSpan.FromHours 1.0)
            do! sites.Clocks.WaitForOffset(sites.Remote.Ports.Rest, TimeSpan.FromHours 1.0)
        else
            printfn "left out: setting clocks needs libfaketime, which is not installed"

        let clients = [| for port in sites.Ports -> new Client(port, Launch.table) |]
        let kvs = clients |> Array.map _.Kv
        let board = SharedHistory()
        use stop = new CancellationTokenSource()
        let last = TaskCompletionSource<int64>(TaskCreationOptions.RunContinuationsAsynchronously)
        let seed number = Seed.current + number

        let clientTasks =
            [ for number in 1..6 -> RoamingClients.runSession (seed number) $"session {number}" kvs board stop.Token :> Task
              for number in 7..8 -> RoamingClients.globals (seed number) kvs board stop.Token :> Task
              for number in 13..15 -> RoamingClients.runBoundedReads (seed number) kvs board stop.Token :> Task ]

        let watching = [ for number in 9..11 -> RoamingClients.watch (seed number) kvs last.Task ]
        let count = Scale.pick 5 1_000

        for number in 1..count do
            do! injectFault sites random kinds[random.Next kinds.Length]

            match board.Violations with
            | [] -> ()
            | wrong -> sites.Two.Leader.Fail(String.Join(Environment.NewLine, wrong))

            if number % 100 = 0 then printfn $"hopping, after {number} of {count} faults with seed {Seed.current}: {board.Summary}"

        do! sites.Two.Leader.WaitUntilReady()
        do! sites.Two.Follower.WaitUntilReady()
        do! stop.CancelAsync()
        do! Task.WhenAll clientTasks
        let! revision = sites.Two.Leader.WaitForAgreement()
        last.SetResult revision
        let! watched = Task.WhenAll watching
        let! referenceEvents, _ = RoamingClients.watch (seed 12) [| kvs[0] |] last.Task
        Expect.isEmpty board.Violations "what sessions and global reads have seen"
        Expect.isGreaterThan board.BoundedReadCount (Scale.pick 1_000 100_000) "bounds that were checked"
        Expect.isGreaterThan referenceEvents.Length (Scale.pick 100 5_000) "events"

        for events, _ in watched do
            Expect.sequenceEqual events referenceEvents "every event once, in order"

        Report.record
            $"three sites: {count} faults; {board.Summary}, none of them wrong; {referenceEvents.Length} events seen once and in order by 3 watchers that hopped {watched |> Seq.sumBy snd} times"

        for client in clients do
            (client :> IDisposable).Dispose()
    }

let tests =
    testList
        "three sites"
        [ longTaskCase
              "clients that switch nodes during kills, pauses, disconnections and clock changes: sessions are monotonic and read their writes, GLOBAL reads see all writes, staleness bounds hold, and watches deliver every event once"
              hop ]
