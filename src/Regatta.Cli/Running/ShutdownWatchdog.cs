using System.Diagnostics.CodeAnalysis;
using Regatta.Platform;

namespace Regatta.Cli.Running;

/// <summary>
/// Ends the process if its nodes do not stop in time. That is as safe as a crash: acknowledged writes are on disk. It has threads of its
/// own, because a hung disk or a full pipe can block all others.
/// </summary>
internal static class ShutdownWatchdog
{
    // A normal stop takes at most 10 seconds. Kubernetes sends SIGKILL after 30 by default.
    private static readonly TimeSpan StopTimeout = TimeSpan.FromSeconds(25);
    private static readonly TimeSpan ErrorPrintTimeout = TimeSpan.FromSeconds(1);

    public static void Start() => new Thread(ExitAfterTimeout) { IsBackground = true }.Start();

    [SuppressMessage("ApiDesign", "RS0030", Justification = "Timers need the thread pool.")]
    private static void ExitAfterTimeout()
    {
        Thread.Sleep(StopTimeout);
        Thread reportThread = new(PrintTimeoutError) { IsBackground = true };
        reportThread.Start();
        reportThread.Join(ErrorPrintTimeout);
        ThisProcess.ExitNow(ExitCode.Failed);
    }

    private static void PrintTimeoutError()
    {
        try
        {
            CliErrorPrinter.Write(
                Console.Error, $"the node did not stop within {StopTimeout.TotalSeconds} seconds, so the process ends now",
                "acknowledged writes are on disk; check whether a disk hangs");
        }
        catch (IOException)
        {
            // The log is on a disk that fails. The exit code still shows the failure.
        }
    }
}
