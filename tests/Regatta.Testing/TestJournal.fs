namespace Regatta.Testing

open System
open System.IO
open System.Text.RegularExpressions

[<NoEquality; NoComparison>]
type TestOutcome =
    | TestPassed
    | TestSkipped of reason: string
    | TestFailed of exn

/// A file with one line for each test that has ended: outcome, seconds, processor seconds, name and reason, with tabs between them.
/// Scripts count and check these lines. A run leaves out the tests that have passed before, so a stopped run can be continued.
type TestJournal(path: string) =
    static let oneLine (text: string) = Regex.Replace(text, @"[\t\r\n]", " ")

    let gate = obj ()

    let passed =
        (if File.Exists path then File.ReadAllLines path else [||])
        |> Seq.choose (fun line ->
            match line.Split '\t' with
            | [| "passed"; _; _; name; _ |] -> Some name
            | _ -> None)
        |> Set.ofSeq

    /// Whether the test had passed when the journal was opened.
    member _.HasPassed(name: string) = passed.Contains(oneLine name)

    member _.Add(name: string, outcome: TestOutcome, elapsed: TimeSpan, processor: TimeSpan) =
        let word, reason =
            match outcome with
            | TestPassed -> "passed", ""
            | TestSkipped reason -> "skipped", reason
            | TestFailed error -> "failed", error.Message.Substring(0, min 1000 error.Message.Length)

        let line = $"{word}\t%.2f{elapsed.TotalSeconds}\t%.2f{processor.TotalSeconds}\t{oneLine name}\t{oneLine reason}\n"
        lock gate (fun () -> File.AppendAllText(path, line))

module internal ProcessorTime =
    /// Of this process and of its children that have ended; zero without /proc.
    let used () =
        if File.Exists "/proc/self/stat" then
            // proc_pid_stat(5): utime, stime, cutime and cstime, in hundredths of a second.
            let stat = File.ReadAllText "/proc/self/stat"
            let fields = stat.Substring(stat.LastIndexOf ')' + 2).Split ' '
            TimeSpan.FromSeconds(Array.sumBy float fields[11..14] / 100.0)
        else
            TimeSpan.Zero
