/// Nodes that a command has started within this process.
module Launched

open System
open System.IO
open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Cli
open Regatta.Cli.Running
open Regatta.Testing

/// Time limit for everything that should happen at once.
let timeout = TimeSpan.FromSeconds 60.

/// Standard output that signals when the line `ready` was written.
type private ReadySignalOutput() =
    inherit MemoryStream()
    let ready = TaskCompletionSource<string>(TaskCreationOptions.RunContinuationsAsynchronously)
    member _.Ready = ready.Task

    override this.WriteAsync(buffer: ReadOnlyMemory<byte>, _: CancellationToken) =
        base.Write buffer.Span
        let text = Bytes.toText (this.ToArray())

        if text.EndsWith("ready\n", StringComparison.Ordinal) then ready.TrySetResult text |> ignore

        ValueTask.CompletedTask

[<NoEquality; NoComparison>]
type RunningCommand =
    {
        StartupOutput: string
        Site: FakeSite.Site
        Rest: string
        /// Interrupts it, as Ctrl-C does; its exit code and what it wrote to standard error.
        Stop: unit -> Task<int * string>
    }

let launchWith (setup: Run.Setup) (arguments: string list) =
    task {
        let output = new ReadySignalOutput()
        let errors = new StringWriter()
        let interrupt = new CancellationTokenSource()
        let running = CommandLine.RunAsync(Array.ofList arguments, Run.context setup output errors, interrupt.Token)
        let! first = Task.WhenAny(running :> Task, output.Ready :> Task).WaitAsync timeout

        if obj.ReferenceEquals(first, running) then failtestf "it ended instead of getting ready: %s" (errors.ToString())

        let! announced = output.Ready
        let capture (pattern: string) = Regex.Match(announced, pattern, RegexOptions.Multiline).Groups[1].Value

        return
            { StartupOutput = announced
              Site =
                { State = FakeSite.State()
                  Endpoint = capture @"^clients: (?<1>.*)$|(?<1>\S+:\d+) +http://"
                  Stop = fun () -> Task.CompletedTask }
              Rest = capture @"(https?://[^\s/]+)"
              Stop =
                fun () ->
                    task {
                        do! interrupt.CancelAsync()
                        let! code = running
                        return code, errors.ToString()
                    } }
    }

/// The client addresses in the summary of `regatta dev`, node by node.
let endpoints (dev: RunningCommand) =
    [ for regexMatch in Regex.Matches(dev.StartupOutput, @"(\S+) +http://") -> regexMatch.Groups[1].Value ]

let etcdEndpoint (dev: RunningCommand) = Regex.Match(dev.StartupOutput, @"http://\S+ +(\S+)").Groups[1].Value

let launch environment arguments = launchWith { Run.defaultSetup with Environment = environment } arguments

let dev (directory: string) = launch [] [ "dev"; "--nodes"; "1"; "--base-port"; "0"; "--data-dir"; directory; "--log-level"; "ERROR" ]

let withTempDirectory (body: string -> Task<unit>) =
    task {
        let directory = Directory.CreateTempSubdirectory "regatta-cli-"

        try
            do! body directory.FullName
        finally
            OpenFiles.deleteDirectory directory.FullName
    }

/// Ignores the message that a site of several nodes is not ready yet: on a busy machine an election may need several tries.
let expectCleanStop (code, errors: string) =
    Expect.equal code ExitCode.Ok "a clean stop"

    for line in errors.Split('\n', StringSplitOptions.RemoveEmptyEntries) do
        if not (line.StartsWith("  other tables are available", StringComparison.Ordinal)) then
            Expect.stringStarts line "regatta: not ready: " "no error"

/// As <c>CommandOutput.expectOutput</c>, in lines.
let expectOutput (expected: string list) result = CommandOutput.expectOutput (CommandOutput.lines expected) result

/// Runs commands with a real node: the function gets more variables, and the arguments.
let withNode (body: ((string * string) list -> string list -> Task<Run.Result>) -> Task<unit>) =
    withTempDirectory (fun directory ->
        task {
            let! node = dev (Path.Combine(directory, "data"))

            let regatta extraVariables arguments =
                Run.withSetup
                    { Run.defaultSetup with
                        Environment = ("REGATTA_ENDPOINTS", node.Site.Endpoint) :: extraVariables }
                    arguments

            use _ =
                { new IAsyncDisposable with
                    member _.DisposeAsync() = ValueTask(node.Stop()) }

            do! body regatta
        })

/// What a command that must succeed has printed.
let outputOf (running: Task<Run.Result>) =
    task {
        let! result = running
        Expect.equal (result.Code, CommandOutput.withoutPlan result.Errors) (ExitCode.Ok, "") "it succeeds"
        return result.Output
    }

let rows (running: Task<Run.Result>) =
    task {
        let! output = outputOf running
        return [ for line in output.Split('\n', StringSplitOptions.RemoveEmptyEntries) -> List.ofArray (line.Split '\t') ]
    }
