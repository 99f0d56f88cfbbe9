namespace Regatta.Testing.Nodes

open System
open System.Collections.Concurrent
open System.Collections.Generic
open System.Diagnostics
open System.IO
open System.Net
open System.Net.Http
open System.Reflection
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Testing

/// Where the build put things, as recorded in this assembly.
module Build =
    let private metadata key =
        let assembly = Assembly.GetExecutingAssembly()

        let value =
            assembly.GetCustomAttributes<AssemblyMetadataAttribute>()
            |> Seq.pick (fun attribute -> if attribute.Key = key then Option.ofObj attribute.Value else None)

        Path.GetFullPath(Path.Combine(AppContext.BaseDirectory, value))

    /// The program that tests start as a process: REGATTA_TEST_COMMAND, or the one that was built with them.
    let regatta =
        match Environment.GetEnvironmentVariable "REGATTA_TEST_COMMAND" with
        | null
        | "" -> metadata "RegattaCommand"
        | path -> Path.GetFullPath path

    let repository = metadata "RepositoryRoot"

/// The last lines that a process printed.
type private Tail(capacity: int) =
    let lines = Queue<string>()

    member _.Add(line: string) =
        lock lines (fun () ->
            if lines.Count = capacity then lines.Dequeue() |> ignore

            lines.Enqueue line)

    member _.Text = lock lines (fun () -> String.concat "\n" lines)

/// How to start a node: `Prefix` is what runs it (strace and its options, or nothing), `Regatta` is the path of the program, `Arguments` is
/// what follows it.
type NodeStartInfo = { Prefix: string list; Regatta: string; Arguments: string list; Rest: int }

/// The result of a node's start.
type Readiness =
    | Ready
    /// With what /readyz says.
    | NotReady of string
    | Ended

/// A `regatta` node in a process of its own. What it prints is kept, and is part of every failure's message. Disposing it kills it if it still runs.
type NodeProcess private (proc: Process, rest: Uri, tail: Tail, internalErrors: ConcurrentQueue<string>) =
    /// Asks nodes of any CA.
    static let http = new HttpClient(NodeHttp.createTrustingHandler (), Timeout = TimeSpan.FromSeconds 10.0)

    /// Generous: a debug build that shares two cores with another test project.
    static let defaultTimeout = TimeSpan.FromSeconds 120.0

    /// The answer of /readyz; None while the port is closed.
    static let readiness (rest: Uri) =
        task {
            try
                use! response = http.GetAsync(Uri(rest, "/readyz"))
                let! text = response.Content.ReadAsStringAsync()
                return Some(response.StatusCode, text)
            with
            | :? HttpRequestException
            | :? TaskCanceledException -> return None
        }

    let exitWithin (timeout: TimeSpan) =
        task {
            use source = new CancellationTokenSource(timeout)

            try
                do! proc.WaitForExitAsync source.Token
                return Some proc.ExitCode
            with :? OperationCanceledException ->
                return None
        }

    member _.Id = proc.Id

    /// Then Output is complete: the process is gone before the last of what it printed has been read.
    member _.HasExited =
        let exited = proc.HasExited

        if exited then proc.WaitForExit()

        exited

    /// Its last output, for error messages and checks.
    member _.Output = tail.Text

    /// What it asked to be told of: the first lines that say so, however much it printed since.
    member _.InternalErrors = List.ofSeq internalErrors

    member node.Fail(message: string) : 'a =
        failtest $"{message} (seed {Seed.current}){Environment.NewLine}--- the node printed last:{Environment.NewLine}{node.Output}"

    /// Starts the process and returns at once. A leader node with an empty directory may create its site.
    static member Start(start: NodeStartInfo) =
        if List.tryHead start.Arguments = Some "leader" && (start.Regatta = Build.regatta || FirstStart.isNeededBy start.Regatta) then
            FirstStart.valueOf "--data-dir" start.Arguments |> Option.iter (FirstStart.request "")

        let command = start.Prefix @ [ start.Regatta ] @ start.Arguments
        Machine.needsLinuxFor command.Head

        let info =
            ProcessStartInfo(
                List.head command,
                List.tail command,
                RedirectStandardOutput = true,
                RedirectStandardError = true,
                RedirectStandardInput = true
            )

        info.Environment["DOTNET_NOLOGO"] <- "1"
        let tail = Tail 300
        let internalErrors = ConcurrentQueue<string>()
        let proc = new Process(StartInfo = info)

        let record (line: string) =
            tail.Add line

            if internalErrors.Count < 10 && line.Contains("please report", StringComparison.Ordinal) then
                internalErrors.Enqueue line

        let onLine (line: DataReceivedEventArgs) = Option.iter record (Option.ofObj line.Data)
        proc.OutputDataReceived.Add onLine
        proc.ErrorDataReceived.Add onLine
        proc.Start() |> ignore
        proc.BeginOutputReadLine()
        proc.BeginErrorReadLine()
        let scheme = if List.contains "--tls.cert" start.Arguments then "https" else "http"
        new NodeProcess(proc, Uri $"{scheme}://127.0.0.1:{start.Rest}", tail, internalErrors)

    /// Waits until /readyz says 200, or something that `isFinal` takes for the last word, or until the process has ended.
    member node.WaitForStartup(isFinal: string -> bool) =
        task {
            let stopwatch = Stopwatch.StartNew()
            let mutable settled = None

            while Option.isNone settled do
                let! response = readiness rest

                settled <-
                    match response with
                    | Some(HttpStatusCode.OK, _) -> Some Ready
                    | Some(_, text) when isFinal text -> Some(NotReady text)
                    | _ when node.HasExited -> Some Ended
                    | _ -> None

                if Option.isNone settled then
                    if stopwatch.Elapsed > defaultTimeout then
                        node.Fail $"the node was not ready after {defaultTimeout}; /readyz says %A{response}"

                    do! Task.Delay(TimeSpan.FromMilliseconds 20.0, TimeProvider.System)

            return settled.Value
        }

    /// Waits until /readyz says 200: every table accepts writes.
    member node.WaitForReady() =
        task {
            let! settled = node.WaitForStartup(fun _ -> false)

            if settled <> Ready then node.Fail $"the node ended with exit code {proc.ExitCode} before it was ready"
        }

    /// Its exit code, once it has ended by itself.
    member node.WaitForExit(timeout: TimeSpan) =
        task {
            match! exitWithin timeout with
            | Some code ->
                // Until the pipes are empty as well, so that Output is complete.
                proc.WaitForExit()
                return code
            | None -> return node.Fail $"the node still ran after {timeout}"
        }

    /// kill -9, and waits until it is gone.
    member node.Kill() =
        task {
            proc.Kill()
            let! code = node.WaitForExit defaultTimeout
            ignore code
        }

    /// SIGSTOP: the process is paused, and its connections stay open.
    member node.Pause() = if not (Machine.signal Signal.pause proc.Id) then node.Fail "the node was gone before it got SIGSTOP"

    /// SIGCONT.
    member node.Resume() = if not (Machine.signal Signal.resume proc.Id) then node.Fail "the node was gone before it got SIGCONT"

    /// SIGTERM; its exit code, which must come within the limit.
    member node.Terminate(timeout: TimeSpan) =
        task {
            if not (Machine.signal Signal.terminate proc.Id) then node.Fail "the node was gone before it got SIGTERM"

            return! node.WaitForExit timeout
        }

    interface IDisposable with
        member _.Dispose() =
            if not proc.HasExited then
                proc.Kill(entireProcessTree = true)
                proc.WaitForExit()

            proc.Dispose()
