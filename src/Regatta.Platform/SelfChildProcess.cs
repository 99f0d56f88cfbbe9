using System.Runtime.CompilerServices;
using System.Runtime.InteropServices;
using System.Text;

namespace Regatta.Platform;

/// <summary>Supports running this program a second time, for work that may crash.</summary>
public static class SelfChildProcess
{
    /// <summary>Returns the command that starts this program. Call it early: Linux forgets the path once the file is replaced.</summary>
    /// <param name="assembly">The file name of the program's main assembly.</param>
    public static string[] GetCommandLine(string assembly)
    {
        if (!RuntimeFeature.IsDynamicCodeSupported || AppContext.GetData("FX_DEPS_FILE") is not string { Length: > 0 })
            return [Environment.ProcessPath!];
        // With a shared runtime, this process can be `dotnet`, or another program that has loaded the assembly.
        string root = Path.Combine(RuntimeEnvironment.GetRuntimeDirectory(), "..", "..", "..");
        string dotnet = Path.Combine(root, OperatingSystem.IsWindows() ? "dotnet.exe" : "dotnet");
        return [dotnet, Path.Combine(AppContext.BaseDirectory, assembly)];
    }

    /// <summary>Asks Linux to end the calling process first when memory runs out, and to leave its memory out of core dumps.</summary>
    public static void MarkAsOomVictim()
    {
        TryWriteProcFile("/proc/self/oom_score_adj", "1000");
        TryWriteProcFile("/proc/self/coredump_filter", "0");
    }

    private static void TryWriteProcFile(string path, string value)
    {
        try
        {
            using FileStream setting = new(path, FileMode.Open, FileAccess.Write);
            setting.Write(Encoding.ASCII.GetBytes(value));
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            // This system has no such setting.
        }
    }
}
