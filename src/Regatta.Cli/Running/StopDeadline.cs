using System.Diagnostics.CodeAnalysis;
using Regatta.Platform;

namespace Regatta.Cli.Running;

/// <summary>
/// Ends the process if its nodes do not stop in time. That is as safe as a crash: acknowledged writes are on disk. It has threads of its
/// own, because a hung disk or a full pipe can block all others.
/// </summary>
internal static class StopDeadline
{
    // A normal stop takes at most 10 seconds. Kubernetes sends SIGKILL after 30 by default.
    private static readonly TimeSpan StopTimeout = TimeSpan.FromSeconds(25);
    private static readonly TimeSpan ReportTimeout = TimeSpan.FromSeconds(1);

    public static void Start() => new Thread(Enforce) { IsBackground = true }.Start();

    [SuppressMessage("ApiDesign", "RS0030", Justification = "Timers need the thread pool.")]
    private static void Enforce()
    {
        Thread.Sleep(StopTimeout);
        Thread report = new(Report) { IsBackground = true };
        report.Start();
        report.Join(ReportTimeout);
        ThisProcess.ExitNow(ExitCode.Failed);
    }

    private static void Report()
    {
        try
        {
            ErrorReport.Write(
                Console.Error, $"the node did not stop within {StopTimeout.TotalSeconds} seconds, so the process ends now",
                "acknowledged writes are on disk; check whether a disk hangs");
        }
        catch (IOException)
        {
            // The log is on a disk that fails. The exit code still shows the failure.
        }
    }
}
