/// A simulation takes over the thread pool of its process. So a second process of the test assembly runs all simulated tests, one at a
/// time. It reads a test's name, and prints the nodes' log and then the verdict.
module internal Regatta.Testing.Sites.Worker

open System
open System.Collections.Generic
open System.Diagnostics
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Simulation

let argument = "--simulate"
let private passed, failed = "-- passed", "-- failed"

/// By name. Both processes build the same list.
let tests = Dictionary<string, string -> Task<unit>>()

/// Before a test's name, it runs that test on nodes without the server's features.
let withoutFeatures = "without features: "

let private simulate (request: string) =
    let hasFeatures = not (request.StartsWith(withoutFeatures, StringComparison.Ordinal))
    let body = tests[if hasFeatures then request else request.Substring withoutFeatures.Length]
    let world = World(Seed.current, HasFeatures = hasFeatures)
    backend <- SimulatedBackend.create world

    world.Logged.Add(fun line ->
        Console.WriteLine $"%8.3f{world.Scheduler.Now.TotalSeconds} {line.Node.Name} {line.Level}: {line.Text} {line.Exception}")

    world.Run((fun () -> body world.Files :> Task), TimeSpan.FromMinutes 15.)

/// The worker's `main`.
let rec serve () =
    match Console.ReadLine() with
    | null -> 0
    | name ->
        try
            simulate name
            Console.WriteLine passed
        with e ->
            Console.WriteLine $"{failed}{Uri.EscapeDataString(string e)}"

        serve ()

let mutable private worker: Process option = None

let private launch () =
    let start = ProcessStartInfo("dotnet", [ Environment.GetCommandLineArgs()[0]; argument ])
    start.RedirectStandardInput <- true
    start.RedirectStandardOutput <- true
    start.Environment["REGATTA_TEST_SEED"] <- string Seed.current
    nonNull (Process.Start start)

let rec private failureOf (proc: Process) (log: ResizeArray<string>) =
    match proc.StandardOutput.ReadLine() with
    | null -> Some "the worker has crashed, or was killed because it hung; a simulated test must never block its thread"
    | line when line = passed -> None
    | line when line.StartsWith(failed, StringComparison.Ordinal) -> Some(Uri.UnescapeDataString(line.Substring failed.Length))
    | line ->
        log.Add line
        failureOf proc log

/// Runs a test in the worker. After a failure the next test gets a new one.
let run (name: string) =
    lock tests (fun () ->
        let proc, log = Option.defaultWith launch worker, ResizeArray()
        worker <- Some proc
        use timeout = new CancellationTokenSource(TimeSpan.FromMinutes 4.)
        use _watchdog = timeout.Token.Register(fun () -> proc.Kill())
        proc.StandardInput.WriteLine name

        for failure in Option.toList (failureOf proc log) do
            worker <- None
            proc.StandardInput.Close()
            failtest (String.concat "\n" [ $"with REGATTA_TEST_SEED={Seed.current}: {failure}"; "the nodes' log:"; yield! log ]))
