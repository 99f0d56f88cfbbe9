/// SIGKILL during `regatta import --replace`.
module Regatta.Scenario.Tests.ReplaceKillTests

open System
open System.Threading.Tasks
open Expecto
open Regatta.Scenario.Tests.Replacing
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private keyCount = 5000

/// Returns a test for whether one of the nodes has logged the text since this call.
let private watchLogsFor (text: string) (nodes: Node list) =
    let lines () = nodes |> Seq.collect _.Log.Split('\n') |> Seq.filter _.Contains(text)
    let before = set (lines ())
    fun () -> not (Seq.forall before.Contains (lines ()))

/// Polls faster than `until`, because the steps follow each other within milliseconds.
let private awaitStep (command: BackgroundProcess) (isReached: unit -> bool) =
    task {
        let elapsed = stopwatch ()

        while not (isReached ()) do
            if elapsed () > testTimeout then failtest $"the step was not reached: %A{command.Lines}"
            do! sleep 1.
    }

let private killTest (size: int) =
    onProcesses $"sites of {size} have the whole old or new table, and a repeat succeeds" (fun fleet ->
        task {
            let random = Random Seed.current
            let home = fleet.LeaderSite(size, [])
            do! Fleet.Start home
            do! home[0].Run(replaceCommand fleet keyCount 0) |> succeeds
            let edge = fleet.FollowerSite(home, size, [])
            do! Fleet.Start edge
            let slow = fleet.Link()
            slow.ForwardTo(Some home[0].Ports.Clients)
            slow :: List.map (fun (node: Node) -> node.Link) home |> List.iter _.Delay(TimeSpan.FromMilliseconds 20.)
            let any (nodes: Node list) = [ nodes[random.Next size] ]

            // Without nodes, only the command is killed.
            let rounds =
                [| "upload", home, []
                   "upload", home, [ home[0] ]
                   "is staged", home, []
                   "Table restore/default", home, [ home[0] ]
                   "is staged", home, any home
                   "History break", home, home
                   "fetching snapshot", edge, any home
                   "fetching snapshot", edge, edge
                   "is staged", edge, any edge |]

            random.Shuffle rounds

            for round, (step, site, victims) in Array.indexed rounds do
                let old, line = 2 * round, replaceCommand fleet keyCount (2 * round + 1)
                let isLogged = watchLogsFor (if step = "upload" then "Table restore/default" else step) site
                use command = new BackgroundProcess(Build.regatta, [ yield! line.Split ' '; "--endpoints"; Uri(slow.Address).Authority ])
                do! awaitStep command (fun () -> (step = "upload" && isBuilding home[0]) || isLogged ())
                do! Task.WhenAll [| for node in victims -> node.Process.Kill() :> Task |]
                command.Kill()

                // If the site still has a majority, the repeat must succeed without the node.
                let down = if 2 * victims.Length < size then victims else []
                do! Task.WhenAll [| for node in victims -> node.Stop() :> Task |]
                do! Fleet.Start(List.except down victims)
                let running = List.except down (home @ edge)

                for node in running do
                    let! version = versionAt keyCount V1.Consistency.Local node
                    Expect.contains [ old; old + 1 ] version $"the version after a kill at '{step}' (seed {Seed.current})"

                do!
                    eventually "the site has elected its leaders" (fun read -> read.Code = 0) (fun () ->
                        running[0].Run(line + " --dry-run"))

                do! running[0].Run(replaceCommand fleet keyCount (old + 2)) |> succeeds
                do! Fleet.Start down

                for node in home @ edge do
                    do! waitForVersion keyCount (old + 2) [ node ]
                    do! waitForCleanup node
        })

let tests = testList "kills during a replacement" [ Tier.medium (killTest 1); Tier.medium (killTest 3) ]
