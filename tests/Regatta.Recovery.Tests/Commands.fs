/// Runs `regatta` within this process, as an operator without a terminal would.
[<AutoOpen>]
module Regatta.Recovery.Tests.Commands

open System
open System.Diagnostics
open System.IO
open System.Text
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Cli
open Regatta.Cli.Running

type Outcome = { Code: int; Output: string; Errors: string }

/// Time limit for everything that should happen soon.
let patience = TimeSpan.FromSeconds 90.

/// Collects what a command prints. Thread-safe.
type Printed() =
    inherit TextWriter()
    let text = StringBuilder()
    override _.Encoding = Encoding.UTF8
    override _.Write(character: char) = lock text (fun () -> text.Append character |> ignore)
    override _.Write(part: string | null) = lock text (fun () -> text.Append part |> ignore)
    override _.ToString() = lock text (fun () -> text.ToString())

let startAt (clock: TimeProvider) (arguments: string list) (output: Stream) (errors: TextWriter) (interrupted: CancellationToken) =
    let context =
        CommandContext(
            Input = Stream.Null,
            InputIsTerminal = false,
            Output = output,
            OutputIsTerminal = false,
            Error = errors,
            ErrorIsTerminal = false,
            Clock = clock,
            Environment = readOnlyDict [ "REGATTA_TIMEOUT", "60s"; "XDG_CONFIG_HOME", "/nowhere" ]
        )

    Task.Run<int>(fun () -> CommandLine.RunAsync(Array.ofList arguments, context, interrupted))

let start arguments (output: Stream) (errors: TextWriter) interrupted = startAt TimeProvider.System arguments output errors interrupted

/// Runs a command line whose arguments contain no spaces.
let regatta (line: string) =
    task {
        use output = new MemoryStream()
        use errors = new Printed()

        let! code =
            start (List.ofArray (line.Split(' ', StringSplitOptions.RemoveEmptyEntries))) output errors CancellationToken.None

        return
            { Code = code
              Output = Encoding.UTF8.GetString(output.ToArray())
              Errors = errors.ToString() }
    }

/// The output of a command that must succeed.
let output (running: Task<Outcome>) =
    task {
        let! outcome = running
        if outcome.Code <> 0 then failtest $"exit code {outcome.Code}: {outcome.Errors}{outcome.Output}"
        return outcome.Output.TrimEnd()
    }

let succeeds (running: Task<Outcome>) : Task = output running

/// Repeats a question until the answer is yes.
let until (what: string) (question: unit -> Task<bool>) =
    task {
        let since = Stopwatch.StartNew()

        let isPending () =
            task {
                let! answer = question ()
                return not answer
            }

        while! isPending () do
            if since.Elapsed > patience then failtest $"waited {patience} until {what}"
            do! Task.Delay(TimeSpan.FromMilliseconds 20., TimeProvider.System)
    }
