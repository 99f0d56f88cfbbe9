using System.ComponentModel;
using System.Diagnostics;
using System.Runtime.InteropServices;

namespace Regatta.Platform;

/// <summary>Runs a user's program with the signal handling that it would get from a shell. Thread-safe.</summary>
public static class ChildProcess
{
    /// <exception cref="Win32Exception">The program cannot be started.</exception>
    public static Process Start(ProcessStartInfo startInfo)
    {
        // .NET ignores SIGPIPE, and a child would inherit that, so a pipeline into `head` might never end. A handler is not inherited.
        // getpid serves as one, because it is safe to call in a signal handler and has no effect.
        if (!OperatingSystem.IsWindows())
            _ = LibC.SetSignalAction(LibC.SignalBrokenPipe, NativeLibrary.GetExport(NativeLibrary.GetMainProgramHandle(), "getpid"));
        return Process.Start(startInfo)!;
    }

    /// <summary>Asks a child to end. Does nothing if it has ended, or on Windows, which cannot send that signal.</summary>
    public static void SendSigterm(Process child)
    {
        if (!OperatingSystem.IsWindows() && !child.HasExited)
            _ = child.Signal(PosixSignal.SIGTERM);
    }
}
