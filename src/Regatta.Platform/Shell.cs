using System.Diagnostics;
using System.Runtime.InteropServices;

namespace Regatta.Platform;

/// <summary>
/// Runs and formats shell commands. Unix uses a POSIX shell. On Windows, commands run in cmd, and commands printed for the user use
/// PowerShell syntax.
/// </summary>
public static class Shell
{
    public static string DefaultEditor => OperatingSystem.IsWindows() ? "notepad" : "vi";

    /// <summary>Starts a command in the shell, with the file's path appended as its last argument.</summary>
    public static Process Start(string command, string file) => ChildProcess.Start(OperatingSystem.IsWindows()
        ? new("cmd", $"/s /c \"{command} \"{file}\"\"")
        : new("/bin/sh", ["-c", $"{command} \"$1\"", "sh", file]));

    public static bool HasProgram(string directory, string name) =>
        File.Exists(Path.Combine(directory, OperatingSystem.IsWindows() ? name + ".exe" : name));

    public static string FormatExport(string variable, string directory) =>
        OperatingSystem.IsWindows() ? $"$env:{variable} = {Quote(directory)}" : $"export {variable}={Quote(directory)}";

    public static string FormatPathExport()
    {
        string line = FormatExport("PATH", AppContext.BaseDirectory) + (OperatingSystem.IsWindows() ? " + \";$env:PATH\"" : ":\"$PATH\"");
        // Also set DOTNET_ROOT if .NET is installed per user, because the executable would not find the runtime otherwise.
        string dotnet = Path.GetFullPath(Path.Combine(RuntimeEnvironment.GetRuntimeDirectory(), "../../.."));
        string systemRoot = OperatingSystem.IsWindows() ? Environment.GetFolderPath(Environment.SpecialFolder.ProgramFiles) : "/usr/";
        bool isUserInstall = !dotnet.StartsWith(systemRoot, StringComparison.Ordinal) && HasProgram(dotnet, "dotnet");
        return isUserInstall ? $"{line}; {FormatExport("DOTNET_ROOT", dotnet)}" : line;
    }

    private static string Quote(string directory) =>
        $"'{Path.TrimEndingDirectorySeparator(directory).Replace("'", OperatingSystem.IsWindows() ? "''" : @"'\''")}'";
}
