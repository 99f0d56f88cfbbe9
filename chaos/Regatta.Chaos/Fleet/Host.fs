namespace Regatta.Chaos

open System
open System.IO
open System.Threading.Tasks
open Regatta.Testing.Nodes

/// The disk of a node.
[<NoComparison; NoEquality>]
type Storage =
    /// A separate file system with simulated power loss and limited size.
    | Dedicated of Ext4Disk
    /// A directory, if the machine has no loop devices for us.
    | Shared of TempDirectory

/// A node: its process, which is started and stopped, and its disk and clock. Methods that change it must not run concurrently.
type Host(nodeId: NodeId, storage: Storage, start: unit -> NodeStartInfo, clockIndex: int, journal: Journal) =
    static let stopTimeout = TimeSpan.FromSeconds 120.0
    let mutable running: NodeProcess option = None
    let mutable isPaused = false
    /// A fault may end the process; the expected messages.
    let mutable expectedExit: string option = None
    let mutable isKnownReady = false
    let mutable upgrade: string option = None

    let root =
        match storage with
        | Dedicated disk -> disk.Path
        | Shared scratch -> scratch.Path

    let data = Path.Combine(root, "data")

    let isExitExpected (node: NodeProcess) =
        expectedExit |> Option.exists (fun message -> node.Output.Contains(message, StringComparison.OrdinalIgnoreCase))

    /// Exit code of a process without a handler for SIGTERM. A node without any output has not installed one yet.
    let endedBeforeStartup (node: NodeProcess) code = code = 128 + 15 && String.IsNullOrWhiteSpace node.Output

    let markReady () =
        if not isKnownReady then
            isKnownReady <- true
            journal.RecordNodeEvent(nodeId, "ready")

    let cleanUp () =
        match running with
        | Some node ->
            for line in node.InternalErrors do
                journal.AddFinding $"{NodeId.name nodeId} says that it has made a mistake: {line}"

            (node :> IDisposable).Dispose()
        | None -> ()

        running <- None
        isPaused <- false

    static member DataDirectoryOf(storage: Storage) =
        match storage with
        | Dedicated disk -> Path.Combine(disk.Path, "data")
        | Shared scratch -> scratch.PathOf "data"

    member _.NodeId = nodeId
    member _.Name = NodeId.name nodeId
    member _.Storage = storage
    member _.DataDirectory = data
    member _.Ballast = Ballast root
    /// Index of its clock in NodeClocks.
    member _.ClockIndex = clockIndex
    member _.Process = running
    member _.IsRunning = running |> Option.exists (fun node -> not node.HasExited)

    /// From its next start on, the node runs this program.
    member _.UpgradeTo(regatta: string) = upgrade <- Some regatta

    /// Until its next start the process may exit if it prints one of these texts.
    member _.AllowExit(message: string) = expectedExit <- Some message

    /// Whether it was ready since its start.
    member _.MarkReady() = if running.IsSome then markReady ()

    /// An exit without a fault that explains it is a finding.
    member host.CheckExit() =
        match running with
        | Some node when node.HasExited ->
            let last = node.Output.TrimEnd().Split('\n') |> Array.tryLast |> Option.defaultValue ""
            journal.RecordNodeEvent(nodeId, $"ended by itself: {last.Trim()}")

            if not (isExitExpected node) then
                let reason =
                    match expectedExit with
                    | Some message -> $"did not say \"{message}\""
                    | None -> "nothing had been done to it that ends nodes"

                journal.AddFinding $"{host.Name} ended by itself, and {reason}. It printed last:\n{node.Output}"

            cleanUp ()
        | _ -> ()

    /// Starts the process if it does not run. Does not wait.
    member host.Start() =
        host.CheckExit()

        if running.IsNone then
            let info = start ()
            running <- Some(NodeProcess.Start { info with Regatta = defaultArg upgrade info.Regatta })
            expectedExit <- None
            isKnownReady <- false
            journal.RecordNodeEvent(nodeId, "started")

    /// Sends SIGKILL if the process is running.
    member host.Kill() =
        task {
            host.CheckExit()

            match running with
            | Some node ->
                do! node.Kill()
                journal.RecordNodeEvent(nodeId, "killed")
                cleanUp ()
            | None -> ()
        }

    /// Sends SIGTERM; the process must exit in time.
    member host.Terminate() =
        task {
            host.CheckExit()

            match running with
            | Some node ->
                let! code = node.Terminate stopTimeout
                journal.RecordNodeEvent(nodeId, $"ended with exit code {code} when it was asked to")

                if code <> 0 && not (isExitExpected node || endedBeforeStartup node code) then
                    journal.AddFinding $"{host.Name} ended with exit code {code} when it was asked to end. It printed last:\n{node.Output}"

                cleanUp ()
            | None -> ()
        }

    member host.Pause() =
        host.CheckExit()

        match running with
        | Some node when not isPaused ->
            node.Pause()
            isPaused <- true
            journal.RecordNodeEvent(nodeId, "stopped")
        | _ -> ()

    member _.Resume() =
        match running with
        | Some node when isPaused ->
            node.Resume()
            isPaused <- false
            journal.RecordNodeEvent(nodeId, "goes on")
        | _ -> ()

    /// Waits until the process has exited; false after the timeout.
    member host.WaitForExit(timeout: TimeSpan) : Task<bool> =
        task {
            let deadline = journal.Clock.Seconds + timeout.TotalSeconds

            while host.IsRunning && journal.Clock.Seconds < deadline do
                do! Task.Delay(TimeSpan.FromMilliseconds 20.0, TimeProvider.System)

            let ended = not host.IsRunning
            host.CheckExit()
            return ended
        }

    /// Waits until all its tables accept writes. If the process exits or the timeout passes, that is a finding.
    member host.WaitForReady() : Task<bool> =
        task {
            host.Start()

            match running with
            | None -> return false
            | Some node ->
                try
                    match! node.WaitForStartup(fun _ -> false) with
                    | Ready ->
                        markReady ()
                        return true
                    | NotReady _
                    | Ended ->
                        let shouldRetry = isExitExpected node
                        host.CheckExit()
                        // All its faults have ended: from now on an exit is a finding.
                        if shouldRetry then return! host.WaitForReady() else return false
                with e ->
                    journal.AddFinding $"{host.Name} did not get ready: {e.Message}"
                    return false
        }

    member _.Wipe() = if Directory.Exists data then Directory.Delete(data, true)

    interface IDisposable with
        member _.Dispose() =
            cleanUp ()

            match storage with
            | Dedicated disk -> (disk :> IDisposable).Dispose()
            | Shared scratch -> (scratch :> IDisposable).Dispose()
