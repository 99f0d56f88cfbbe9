/// The clock, the network and the command of the running test. A simulated test must use no others.
[<AutoOpen>]
module Regatta.Testing.Sites.Commands

open System
open System.IO
open System.Net.Http
open System.Text
open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core

type Outcome = { Code: int; Output: string; Errors: string }

/// Time limit for everything that should happen soon.
let testTimeout = TimeSpan.FromSeconds 90.

/// Collects what a command prints. Thread-safe.
type OutputBuffer() =
    inherit TextWriter()
    let text = StringBuilder()
    override _.Encoding = Encoding.UTF8
    override _.Write(character: char) = lock text (fun () -> text.Append character |> ignore)
    override _.Write(part: string | null) = lock text (fun () -> text.Append part |> ignore)
    override _.ToString() = lock text (fun () -> text.ToString())

/// Only the worker changes it, before each test.
let mutable internal backend = RealBackend.create ()

let clock () = backend.Clock
let now () = backend.Clock.GetUtcNow()
let sleep (milliseconds: float) = Task.Delay(TimeSpan.FromMilliseconds milliseconds, backend.Clock)
let deadlineIn (time: TimeSpan) = Nullable((now () + time).UtcDateTime)
let withTestTimeout () = CallOptions(deadline = deadlineIn testTimeout)
let bytes (text: string) = ByteString.CopyFromUtf8 text

/// Returns a function for the time since this call.
let stopwatch () =
    let startedAt = backend.Clock.GetTimestamp()
    fun () -> backend.Clock.GetElapsedTime startedAt

/// A gRPC channel to a port.
let dial (port: int) certificates = backend.Dial(port, certificates)

let newClient options = backend.Connect options

/// Trusts every server.
let http =
    let handler =
        { new HttpMessageHandler() with
            member _.SendAsync(request, token) = backend.Send(request, token) }

    new HttpClient(handler, Timeout = Timeout.InfiniteTimeSpan)

/// Runs `regatta` within this process, as an operator without a terminal would.
let start arguments (output: Stream) (errors: TextWriter) interrupted = backend.Run(arguments, output, errors, interrupted)

/// Runs a command line whose arguments contain no spaces.
let regattaAsTyped (line: string) =
    task {
        use output = new MemoryStream()
        use errors = new OutputBuffer()

        let! code =
            start (List.ofArray (line.Split(' ', StringSplitOptions.RemoveEmptyEntries))) output errors CancellationToken.None

        return
            { Code = code
              Output = Encoding.UTF8.GetString(output.ToArray())
              Errors = errors.ToString() }
    }

/// The same, as an operator who takes every risk of `site promote --force --yes`: most tests are about what happens then. A line with
/// `--old-leader-stopped` runs as typed.
let regatta (line: string) =
    let isConfirmed = [ "site promote "; " --force"; " --yes" ] |> List.forall line.Contains
    let addsConsent = isConfirmed && not (line.Contains " --old-leader-stopped")
    regattaAsTyped (if addsConsent then $"{line} --old-leader-stopped --accept-loss" else line)

/// The output of a command that must succeed.
let output (running: Task<Outcome>) =
    task {
        let! outcome = running
        if outcome.Code <> 0 then failtest $"exit code {outcome.Code}: {outcome.Errors}{outcome.Output}"
        return outcome.Output.TrimEnd()
    }

let succeeds (running: Task<Outcome>) : Task = output running

/// Repeats a question until its answer is the expected one. A failure shows the last answer.
let eventually (what: string) (isExpected: 'result -> bool) (probe: unit -> Task<'result>) =
    task {
        let elapsed = stopwatch ()
        let! first = probe ()
        let mutable result = first

        while not (isExpected result) do
            if elapsed () > testTimeout then failtest $"waited {testTimeout} until {what}: %A{result}"
            do! sleep (Math.Clamp(elapsed().TotalMilliseconds / 10., 20., 500.))
            let! next = probe ()
            result <- next
    }

let until (what: string) (probe: unit -> Task<bool>) = eventually what id probe

/// Repeats a command until it prints the text, as output or as an error.
/// Repeats a command until its standard output has the text.
let waitForOutput (text: string) (command: unit -> Task<Outcome>) : Task =
    eventually $"a command's output has {text}" (fun outcome -> outcome.Output.Contains text) command

/// Repeats a command until its errors and its output match the pattern, in which a dot also matches a line break.
let untilMatches (pattern: string) (command: unit -> Task<Outcome>) : Task =
    let matches outcome = Regex.IsMatch(outcome.Errors + outcome.Output, pattern, RegexOptions.Singleline)
    eventually $"a command prints /{pattern}/" matches command

/// Repeats a command until its output or its errors have the text.
let untilPrints (text: string) (command: unit -> Task<Outcome>) =
    eventually $"a command prints {text}" (fun outcome -> (outcome.Output + outcome.Errors).Contains text) command

let fullStatusOf (call: Task) =
    task {
        try
            do! call
            return Status.DefaultSuccess
        with :? RpcException as error ->
            return error.Status
    }

let statusOf (call: Task) =
    task {
        let! status = fullStatusOf call
        return status.StatusCode
    }

let expectStatus (expected: StatusCode) (reason: string) (call: Task) =
    task {
        let! status = statusOf call
        Expect.equal status expected reason
    }

/// Each line must succeed.
let runAll (run: string -> Task<Outcome>) (lines: string list) =
    task {
        for line in lines do
            do! run line |> succeeds
    }

/// The option for a site's name.
let named (site: string) = [ "--site-name"; site ]

/// The option for a node without a port for etcd's API.
let withoutEtcd = [ "--etcd.listen"; "," ]
