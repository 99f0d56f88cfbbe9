/// Runs this program in network, mount and process namespaces of its own. When it ends, however that happens, the kernel removes its
/// processes, mounts, links and packet filters.
module Regatta.Chaos.Sandbox

open System
open System.Diagnostics
open System.IO
open System.Threading
open Regatta.Testing.Nodes

let private markerVariable = "REGATTA_TEST_SANDBOX"
let private requiredCommands = [ "unshare"; "nsenter"; "ip"; "nft"; "dnsmasq" ]

let isInside = Environment.ProcessId = 1 && Environment.GetEnvironmentVariable markerVariable = "1"

/// The shell outlives a kill of either process, and removes the files. libfaketime names its files in /dev/shm after process ids, which
/// are not unique across namespaces.
let private script =
    """unshare --net --pid --kill-child --mount-proc --propagation slave \
         sh -c 'mount -t tmpfs none /dev/shm && ip link set lo up && exec "$@"' sh "$@"
       code=$?; rm -rf "$TMPDIR"; exit $code"""

let private restartInside (regatta: string) (stop: CancellationToken) =
    let arguments = [ "--wait"; "sh"; "-c"; script; "sh"; "dotnet"; yield! Environment.GetCommandLineArgs() ]
    let start = ProcessStartInfo("setsid", arguments, RedirectStandardInput = true)
    start.Environment[markerVariable] <- "1"
    start.Environment["TMPDIR"] <- Directory.CreateTempSubdirectory("regatta-chaos-").FullName
    start.Environment["REGATTA_TEST_COMMAND"] <- regatta
    use inner = nonNull (Process.Start start)
    use _ = stop.Register(fun () -> inner.StandardInput.WriteLine())
    inner.WaitForExit()
    inner.ExitCode

/// A line from the outer process asks for an orderly end. The end of the input means that it was killed.
let private watchParent (stop: CancellationTokenSource) =
    while not (isNull (Console.In.ReadLine())) do
        stop.Cancel()

    Environment.Exit 1

/// Inside the sandbox, runs `body`. Outside, repeats the command line inside, with `regatta` as the nodes' program. Returns the exit code.
let run (regatta: string) (stop: CancellationTokenSource) (body: unit -> int) =
    if isInside then
        Thread((fun () -> watchParent stop), IsBackground = true).Start()
        body ()
    elif Machine.isRoot && List.forall Machine.isInstalled requiredCommands then
        restartInside regatta stop.Token
    else
        Console.Error.WriteLine $"""--namespaces needs root and {String.concat ", " requiredCommands}; run `tests/run install --long`"""
        2
