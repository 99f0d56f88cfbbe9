using System.Diagnostics;
using System.Runtime.InteropServices;

namespace Regatta.Platform;

/// <summary>Command lines for a POSIX shell. On Windows, cmd runs them, and those that people paste are for PowerShell.</summary>
public static class Shell
{
    public static string DefaultEditor => OperatingSystem.IsWindows() ? "notepad" : "vi";

    /// <summary>Starts a command line, with a file as its last argument.</summary>
    public static Process Start(string command, string file) => OperatingSystem.IsWindows()
        ? Process.Start("cmd", $"/s /c \"{command} \"{file}\"\"")
        : Process.Start("/bin/sh", ["-c", $"{command} \"$1\"", "sh", file]);

    public static bool HasProgram(string directory, string name) =>
        File.Exists(Path.Combine(directory, OperatingSystem.IsWindows() ? name + ".exe" : name));

    /// <summary>The line that sets an environment variable to a directory.</summary>
    public static string Export(string variable, string directory) =>
        OperatingSystem.IsWindows() ? $"$env:{variable} = {Quoted(directory)}" : $"export {variable}={Quoted(directory)}";

    /// <summary>The line that puts this program on the PATH.</summary>
    public static string ExportThisProgram()
    {
        string line = Export("PATH", AppContext.BaseDirectory) + (OperatingSystem.IsWindows() ? " + \";$env:PATH\"" : ":\"$PATH\"");
        // The program does not find by itself a .NET that was installed for one user.
        string dotnet = Path.GetFullPath(Path.Combine(RuntimeEnvironment.GetRuntimeDirectory(), "../../.."));
        string shared = OperatingSystem.IsWindows() ? Environment.GetFolderPath(Environment.SpecialFolder.ProgramFiles) : "/usr/";
        bool isPrivate = !dotnet.StartsWith(shared, StringComparison.Ordinal) && HasProgram(dotnet, "dotnet");
        return isPrivate ? $"{line}; {Export("DOTNET_ROOT", dotnet)}" : line;
    }

    private static string Quoted(string directory) =>
        $"'{Path.TrimEndingDirectorySeparator(directory).Replace("'", OperatingSystem.IsWindows() ? "''" : @"'\''")}'";
}
