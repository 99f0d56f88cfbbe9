namespace Regatta.EndToEnd.Tests

open System
open System.Collections.Generic
open Regatta.Testing
open Regatta.Testing.Nodes

/// The steps that all crash tests share.
module Rounds =
    /// Starts a node and waits until it accepts writes.
    let startReady (start: NodeStartInfo) =
        task {
            let node = NodeProcess.Start start

            try
                do! node.WaitForReady()
                return node
            with error ->
                (node :> IDisposable).Dispose()
                return raise error
        }

    let client (ports: Ports) = new Client(ports.Clients, Launch.table)

    let show (violations: Violation list) =
        let lines = violations |> List.truncate 10 |> List.map (sprintf "  %A")
        String.Join(Environment.NewLine, lines)

    /// Checks that the node's state follows from the previous state and the calls since. Returns the result, or fails with the violations.
    let verify description (node: NodeProcess) (client: Client) (workload: Workload) before operations =
        task {
            let! actual = client.Dump()

            if not workload.WrongReads.IsEmpty then
                node.Fail(String.concat Environment.NewLine ($"%s{description}: wrong reads" :: workload.WrongReads))

            return
                match History.check before operations actual with
                | Ok round -> round
                | Error violations ->
                    node.Fail(
                        $"%s{description}: {violations.Length} violations between revision {before.Revision} and {actual.Revision}, of them:{Environment.NewLine}{show violations}"
                    )
        }

/// The sums over all runs of a test.
type Totals() =
    let rounds = List<RoundResult>()
    member _.Add round = rounds.Add round
    member _.Rounds = rounds.Count
    member _.Acknowledged = Seq.sumBy _.Acknowledged rounds

    member totals.Summary =
        let unknown = Seq.sumBy _.Unknown rounds
        let appliedCount = Seq.sumBy _.UnknownButApplied rounds
        $"{totals.Acknowledged} acknowledged writes, 0 missing; {unknown} without a reply, of which {appliedCount} had happened, each once"
