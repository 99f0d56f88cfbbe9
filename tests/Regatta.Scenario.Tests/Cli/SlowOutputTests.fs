/// Commands whose output waits for a pager.
module Regatta.Scenario.Tests.SlowOutputTests

open System
open System.IO
open System.Text
open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Cli.Running
open Regatta.Testing
open Regatta.Testing.Sites

/// Takes no output until `Continue` is called.
type private Pager() =
    inherit MemoryStream()
    let waiting = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously
    let continued = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously

    member _.Waiting = waiting.Task
    member _.Continue() = continued.SetResult()

    override pager.WriteAsync(buffer: ReadOnlyMemory<byte>, _: CancellationToken) =
        waiting.TrySetResult() |> ignore
        ValueTask(continued.Task.ContinueWith(fun (_: Task) -> pager.Write buffer.Span))

let private diff =
    onRealNodes "diff prints all changes although its pager waits until the node has ended the streams" (fun fleet ->
        task {
            let! node = fleet.Leader [ "--api.stall-timeout"; "4s" ]
            do! succeeds (node.Run "table create empty")
            // More than the connection's buffers hold.
            let keys = [ for number in 100..159 -> string number ]

            for key in keys do
                let! _ = node.Put(key, String('x', 1_000_000))
                ()

            use pager = new Pager()
            use errors = new OutputBuffer()
            let arguments = [ "diff"; "--to-table"; "empty"; "-o"; "simple"; "--endpoints"; node.Endpoint ]
            let running = start arguments pager errors CancellationToken.None
            do! pager.Waiting.WaitAsync testTimeout
            let hasNoStream (metrics: string) = Regex.IsMatch(metrics, @"(?m)^regatta_iterations\S* 0\b")
            do! eventually "no stream is open" hasNoStream node.Metrics
            pager.Continue()
            let! code = running
            Expect.equal code ExitCode.Failed (errors.ToString())
            let printed = Encoding.UTF8.GetString(pager.ToArray())
            Expect.equal printed (String.concat "" [ for key in keys -> $"delete\t{key}\n" ]) "the changes"
        })

let tests = testList "slow output" [ Tier.medium diff ]
