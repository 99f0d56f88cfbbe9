/// Checks the trace of a short run with TLC, in addition to our own checker.
module Regatta.Tables.Tests.TlcTraceTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Spec
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.InMemorySite

let private group = 7L

/// What TLC prints.
let private run (directory: string) (events: RaftTrace.Event list) =
    let data = TlaTrace.toModule group events
    Expect.isLessThan data.Actions 1_500 "a trace that TLC reads in good time"
    File.WriteAllText(Path.Combine(directory, "TraceData.tla"), data.Text)

    File.WriteAllText(
        Path.Combine(directory, "trace.cfg"),
        $"CONSTANTS\n Nodes = {{1, 2, 3}}\n MaxTerm = {data.MaxTerm}\n MaxLog = {data.MaxLog}\n MaxWipes = 0\n FirstLeader = 0\n Broken = \"nothing\"\n"
        + "SPECIFICATION TraceSpec\nINVARIANTS Unfinished\nCHECK_DEADLOCK FALSE\n"
    )

    Tlc.run directory [ "TableRaft.tla"; "TableRaftTrace.tla" ] "trace.cfg" "TableRaftTrace.tla"

let private isBehaviour (output: string) =
    if output.Contains "Invariant Unfinished is violated" then true
    elif output.Contains "Model checking completed. No error" then false
    else failtestf "TLC did not get to the end: %s" output

/// On a machine that is busy enough a leadership may end, and a write's fate be unknown; then another one is written.
let private write (site: Site) (among: int64 list) =
    let rec go () =
        task {
            let! leader = site.WaitForLeader(group, among)
            let! outcome = propose (site.Node(leader).Group group) "key" "value"

            match outcome.Result with
            | null -> return! go ()
            | result -> return result.Revision
        }

    awaitResult (go ())

/// Writes, the loss of the leader, writes by another one, and the first one's return.
let private record (directory: string) =
    task {
        use site = new Site(directory, 3)
        do! site.Start()

        for _ in 1..5 do
            let! _ = write site site.Ids
            ()

        let! leader = site.WaitForLeader(group, site.Ids)
        do! site.Crash leader
        let! _ = write site (List.except [ leader ] site.Ids)
        let! _ = site.StartNode leader
        let! revision = write site site.Ids

        for id in site.Ids do
            do! await ((site.Node(id).Group group).WaitForRevisionAsync(revision, Threading.CancellationToken.None).AsTask())

        for id in site.Ids do
            do! site.StopNode id

        return List.ofSeq site.Events
    }

let private isPut (event: RaftTrace.Event) =
    match event.Act with
    | RaftTrace.Wrote(_, RaftTrace.Put _ :: _) -> true
    | _ -> false

/// The first acknowledgement of an entry, before what its node wrote.
let private ackBeforeWrite (events: RaftTrace.Event list) =
    let ack =
        events
        |> List.find (fun event ->
            match event.Act with
            | RaftTrace.Matched(_, _, index) -> index > 0L
            | _ -> false)

    let rest = events |> List.filter (fun event -> event <> ack)
    let written = rest |> List.findIndex (fun event -> event.Node = ack.Node && isPut event)
    List.insertAt (written + 1) ack rest

let tests =
    let behaviour =
        taskCase "a run of three nodes is a behaviour of TableRaft, and forged ones are not"
        <| fun () ->
            task {
                Tlc.skipIfMissing ()
                use directory = new TempDirectory()
                let! events = record (directory.PathOf "site")
                Expect.isTrue (isBehaviour (run directory.Path events)) "as it was"
                let lost = events |> List.findIndex isPut
                Expect.isFalse (isBehaviour (run directory.Path (List.removeAt lost events))) "without the first entry of all"
                Expect.isFalse (isBehaviour (run directory.Path (ackBeforeWrite events))) "acknowledged before it was on disk"
            }

    testList "Traces checked by TLC" [ Tier.medium behaviour ]
