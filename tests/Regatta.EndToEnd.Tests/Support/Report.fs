namespace Regatta.EndToEnd.Tests

open System
open System.IO

/// The measurements of a run, as text. `.ci/run` collects them and prints them at the end.
module Report =
    let private gate = obj ()

    /// One line. Shown with the test's output; also appended to the file that REGATTA_TEST_REPORT names, if any.
    let record (text: string) =
        lock gate (fun () ->
            Console.WriteLine text

            match Environment.GetEnvironmentVariable "REGATTA_TEST_REPORT" with
            | null
            | "" -> ()
            | path -> File.AppendAllText(path, text + "\n"))
