/// What long work shows on standard error.
module ProgressTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Cli.Bulk

/// Reports the first text that describes the work.
type private Screen() =
    inherit StringWriter()
    member val Shown = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)

    override screen.Write(text: string) =
        base.Write text
        if text.Contains "[work]" then screen.Shown.TrySetResult() |> ignore

let private outputAfter terminal (seconds: float) isLong =
    task {
        let clock = FakeTimeProvider()
        use screen = new Screen()
        let context = Run.context { Run.defaultSetup with Clock = clock; Terminal = terminal } Stream.Null screen

        let work () =
            task {
                clock.Advance(TimeSpan.FromSeconds seconds)
                if isLong then do! screen.Shown.Task.WaitAsync(TimeSpan.FromMinutes 1.0)
            }

        do! ProgressDisplay.RunAsync(context, Nullable 200L, (fun () -> 50L), (fun () -> "[work]"), Func<_> work)
        return screen.ToString()
    }

let tests =
    testList
        "progress"
        [ testTask "short work shows nothing" {
              for terminal, seconds in [ true, 0.9; false, 14.0 ] do
                  let! output = outputAfter terminal seconds false
                  Expect.equal output "" $"terminal: {terminal}"
          }
          testTask "long work prints plain lines without a terminal" {
              let! output = outputAfter false 15.0 true
              Expect.equal output "progress: [work] (25%, 15s)\n" "standard error"
          }
          testTask "long work draws a bar on a terminal" {
              let! output = outputAfter true 1.0 true
              Expect.stringContains output "25%" "standard error"
          } ]
