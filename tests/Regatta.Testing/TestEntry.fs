module Regatta.Testing.TestEntry

open System
open System.IO
open System.Threading
open Expecto
open Microsoft.Testing.Platform.Builder

let private settings () =
    let journalIn (directory: string) =
        Directory.CreateDirectory directory |> ignore
        TestJournal(Path.Combine(directory, AppDomain.CurrentDomain.FriendlyName + ".tsv"))

    // `dotnet test` runs one project for each processor, so the width need not grow with the machine. Long tests measure, and fill
    // the machine alone. Stryker must know which test reached a line.
    let parallelism =
        match Scale.current with
        | Quick
        | Medium -> 3
        | Brief
        | Long -> 1

    { Filter = defaultArg (Variable.read "REGATTA_TEST_FILTER") ""
      Parallelism = Variable.read "REGATTA_TEST_PARALLEL" |> Option.map (int >> max 1) |> Option.defaultValue parallelism
      TimeLimit = TimeSpan.FromMinutes(float (Scale.pick 10 300))
      StopsAtFailure = (Scale.current = Brief)
      Journal = Variable.read "REGATTA_TEST_JOURNAL" |> Option.map journalIn }

/// The `main` of a test project.
let run (root: Test) (argv: string array) =
    // Outside the long sets a node lives for seconds. By default the runtime spends a quarter of an idle node's processor time on
    // compiling methods a second time, and more under load. With these settings it does so only after 0x2000 calls.
    if Scale.current <> Long then
        Environment.SetEnvironmentVariable("DOTNET_TieredPGO", "0")
        Environment.SetEnvironmentVariable("DOTNET_TC_CallCountThreshold", "2000")

    // A test that blocks or computes on a thread of the pool must not delay the timers of the others.
    ThreadPool.SetMinThreads(max 8 Environment.ProcessorCount, 1) |> ignore

    (task {
        let! builder = TestApplication.CreateBuilderAsync argv

        builder.RegisterTestFramework((fun _ -> ExpectoFramework.Capabilities), (fun _ _ -> ExpectoFramework(root, settings ())))
        |> ignore

        use! app = builder.BuildAsync()
        return! app.RunAsync()
    })
        .GetAwaiter()
        .GetResult()
