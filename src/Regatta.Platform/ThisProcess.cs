using System.Diagnostics;
using System.Runtime.InteropServices;
using System.Text;

namespace Regatta.Platform;

public static class ThisProcess
{
    /// <summary>
    /// Windows has no open-file limit to query, so we assume this one. It is well below the 2^24 handles that Windows allows per process.
    /// </summary>
    private const long WindowsMaxOpenFiles = 1 << 20;

    public static bool UsesMusl => RuntimeInformation.RuntimeIdentifier.Contains("musl", StringComparison.Ordinal);

    public static StringComparer VariableNameComparer =>
        OperatingSystem.IsWindows() ? StringComparer.OrdinalIgnoreCase : StringComparer.Ordinal;

    /// <summary>The soft limit of open files (RLIMIT_NOFILE).</summary>
    public static long GetMaxOpenFiles()
    {
        if (OperatingSystem.IsWindows())
            return WindowsMaxOpenFiles;
        if (LibC.GetLimit(LibC.RlimitNoFile, out LibC.ResourceLimit limit) != 0)
            throw SystemError.CreateException("getrlimit", "open files");
        return (long)Math.Min(limit.Soft, long.MaxValue);
    }

    /// <summary>Runs another program in this process, which keeps its id, environment and standard streams. Not on Windows.</summary>
    /// <exception cref="IOException">The program cannot be started. Otherwise the call does not return.</exception>
    public static void Replace(string program, string[] arguments)
    {
        _ = LibC.Execute(program, [program, .. arguments, null]);
        throw SystemError.CreateException("execv", program);
    }

    /// <summary>Handles SIGHUP instead of ending the process. Call it only once.</summary>
    /// <returns>Null on Windows, where the signal means that the console has closed.</returns>
    public static PosixSignalRegistration? OnHangup(Action handler)
    {
        if (OperatingSystem.IsWindows())
            return null;
        // .NET installs no handler for a signal that the parent ignores, as nohup does.
        _ = LibC.SetSignalAction(LibC.SignalHangup, LibC.DefaultSignalAction);
        return PosixSignalRegistration.Create(PosixSignal.SIGHUP, context =>
        {
            context.Cancel = true;
            handler();
        });
    }

    /// <summary>Ends the process without its exit handlers, in which RocksDB waits for its threads. On Windows the code is -1.</summary>
    public static void ExitNow(int code)
    {
        if (OperatingSystem.IsWindows())
            Process.GetCurrentProcess().Kill();
        else
            LibC.Exit(code);
    }

    /// <summary>Makes a Windows console show UTF-8 until the process exits.</summary>
    public static void UseUtf8Console()
    {
        if (!OperatingSystem.IsWindows() || (Console.IsOutputRedirected && Console.IsErrorRedirected))
            return;
        Encoding original = Console.OutputEncoding;
        Console.OutputEncoding = Encoding.UTF8;
        AppDomain.CurrentDomain.ProcessExit += (_, _) => Console.OutputEncoding = original;
    }
}
