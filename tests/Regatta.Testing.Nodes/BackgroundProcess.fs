namespace Regatta.Testing.Nodes

open System
open System.Diagnostics
open System.Threading.Tasks

module Polling =
    /// Completes when something holds that sends no signal; fails after three minutes.
    let until (what: string) (condition: unit -> bool) =
        task {
            let stopwatch = Stopwatch.StartNew()

            while not (condition ()) do
                if stopwatch.Elapsed > TimeSpan.FromMinutes 3. then failwith $"waited in vain for {what}"
                do! Task.Delay 100
        }

/// A program that runs until it is disposed.
type BackgroundProcess(file: string, arguments: string list) =
    do Machine.needsLinuxFor file
    let lines = Collections.Concurrent.ConcurrentQueue<string>()

    let start =
        ProcessStartInfo(file, arguments, RedirectStandardError = true, RedirectStandardOutput = true, WorkingDirectory = "/")

    let program = nonNull (Process.Start start)

    do
        for stream in [ program.OutputDataReceived; program.ErrorDataReceived ] do
            stream.Add(fun line -> Option.iter lines.Enqueue (Option.ofObj line.Data))

        program.BeginErrorReadLine()
        program.BeginOutputReadLine()

    /// What it has printed.
    member _.Lines = List.ofSeq lines

    member _.Kill() = program.Kill(entireProcessTree = true)

    /// As `Polling.until`; a failure has the program's output.
    member _.WaitUntil(what: string, condition: unit -> bool) =
        task {
            try
                do! Polling.until what (fun () -> if program.HasExited then failwith $"{file} has ended" else condition ())
            with e ->
                failwith $"""{e.Message}; it printed:{"\n"}{String.concat "\n" (Seq.skip (max 0 (lines.Count - 40)) lines)}"""
        }

    member background.WaitForLine(text: string) = background.WaitUntil(text, fun () -> background.Lines |> List.exists _.Contains(text))

    interface IDisposable with
        member background.Dispose() =
            background.Kill()
            program.WaitForExit(TimeSpan.FromSeconds 10.) |> ignore
            program.Dispose()
