namespace Regatta.Testing.Nodes

open System
open System.ComponentModel
open System.Diagnostics
open System.IO
open System.Runtime.InteropServices
open System.Threading
open Expecto
open Regatta.Testing

/// The operating system's calls that .NET has no name for.
module private Native =
    [<DllImport("libc", SetLastError = true)>]
    extern int kill(int pid, int signal)

type CommandOutput = { ExitCode: int; Out: string; Error: string }

/// The machine that the tests run on: its commands, and what it lets us do.
module Machine =
    let isRoot = OperatingSystem.IsLinux() && Environment.IsPrivilegedProcess

    let isInstalled name =
        let directories =
            (match Environment.GetEnvironmentVariable "PATH" with
             | null -> ""
             | path -> path)
                .Split(Path.PathSeparator)

        Seq.append directories [ "/usr/sbin"; "/sbin" ]
        |> Seq.exists (fun directory -> File.Exists(Path.Combine(directory, name)))

    /// Outside Linux, skips a test that starts a program which a .NET developer need not have, or which has other options there.
    let needsLinuxFor (program: string) =
        if not (List.contains (System.IO.Path.GetFileName program) [ "dotnet"; "git"; "regatta" ]) then
            Needs.linux $"the command {program}"

    /// Runs a command to its end and returns what it printed. A command that is still running at the deadline is killed, and that is an error.
    let run (timeout: TimeSpan) (file: string) (arguments: string seq) =
        needsLinuxFor file
        let start = ProcessStartInfo(file, arguments, RedirectStandardOutput = true, RedirectStandardError = true)

        use command = nonNull (Process.Start start)

        try
            let struct (output, error) = command.ReadAllText timeout
            if not (command.WaitForExit timeout) then raise (TimeoutException())
            { ExitCode = command.ExitCode; Out = output; Error = error }
        with :? TimeoutException ->
            // Process.RunAndCaptureText would leave the command's children running.
            command.Kill(entireProcessTree = true)
            failwith $"%s{file} was still running after {timeout}"

    /// Runs a command that must succeed.
    let runOrFail file arguments =
        let result = run (TimeSpan.FromMinutes 2.0) file arguments

        if result.ExitCode <> 0 then
            let line = String.concat " " (Seq.append [ file ] arguments)
            failwith $"{line}: exit code {result.ExitCode}: {result.Error.Trim()} {result.Out.Trim()}"

        result.Out

    /// Sends a signal to one process by its id. False when the process is gone.
    let signal (number: int) (pid: int) =
        Needs.linux "signals"

        if Native.kill (pid, number) = 0 then
            true
        else
            match Marshal.GetLastPInvokeError() with
            | 3 -> false
            | code -> raise (Win32Exception code)

    /// Skips the test with a message if a command is not installed.
    let needsCommand what name =
        needsLinuxFor name
        if not (isInstalled name) then skiptest $"left out: {what} needs the command {name}, which is not installed"

    /// Skips the test with a message if we are not root.
    let needsRoot what = if not isRoot then skiptest $"left out: {what} needs root on Linux"

/// Signals by their numbers on Linux.
module Signal =
    let hangup = 1
    let kill = 9
    let terminate = 15
    let resume = 18
    let pause = 19
