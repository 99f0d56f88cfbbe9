using System.ComponentModel;
using System.Diagnostics;
using System.Globalization;

namespace Regatta.Platform;

/// <summary>A user's program that ends with its descendants when this process dies, even by SIGKILL. Not thread-safe.</summary>
/// <remarks>
/// On Linux, <see cref="ProcessStartInfo.KillOnParentExit"/> ends only the program itself, so <c>sh -c 'a; b'</c> would leave <c>a</c>
/// running. macOS lacks it. A process group of its own would cut the program off from the terminal. So a shell waits on a pipe that only
/// this process writes to, and kills the tree if that pipe closes too early. This process can die after the program has started and before
/// the shell has its id. On Linux, the shell then finds the program by a variable in its environment.
/// </remarks>
public sealed class DependentProcess : IAsyncDisposable
{
    private const string ShellPath = "/bin/sh";
    private const string MarkVariable = "_REGATTA_WATCHDOG";

    // Each process is stopped before its children are listed, so that it starts no further ones.
    private const string WatchdogScript = """
        exec > /dev/null 2>&1
        trap '' HUP INT QUIT TERM TSTP
        children() {
          if [ -r /proc/self/status ]; then
            for file in $(grep -l "^PPid:[[:space:]]*$1\$" /proc/[0-9]*/status); do file=${file#/proc/}; echo "${file%/status}"; done
          else
            pgrep -P "$1"
          fi
        }
        end() { kill -s STOP "$1"; for child in $(children "$1"); do end "$child"; done; kill -s KILL "$1"; }
        if read -r program; then
          read -r finished || end "$program"
        else
          for file in $(grep -l "$1" /proc/[0-9]*/environ); do file=${file#/proc/}; end "${file%/environ}"; done
        fi
        """;

    private readonly Process? _watchdog;

    private DependentProcess(Process process, Process? watchdog) => (Process, _watchdog) = (process, watchdog);

    public Process Process { get; }

    /// <exception cref="Win32Exception">The program cannot be started.</exception>
    public static DependentProcess Start(ProcessStartInfo startInfo)
    {
        if (OperatingSystem.IsWindows() || (OperatingSystem.IsLinux() && !File.Exists(ShellPath)))
        {
            startInfo.KillOnParentExit = true;
            return new DependentProcess(ChildProcess.Start(startInfo), watchdog: null);
        }

        string script = WatchdogScript.ReplaceLineEndings("\n");
        string mark = Guid.NewGuid().ToString("N");
        startInfo.Environment[MarkVariable] = mark;
        Process watchdog = Process.Start(new ProcessStartInfo(ShellPath, ["-c", script, "sh", mark]) { RedirectStandardInput = true })!;
        try
        {
            Process process = ChildProcess.Start(startInfo);
            TryWriteLine(watchdog, process.Id.ToString(CultureInfo.InvariantCulture));
            return new DependentProcess(process, watchdog);
        }
        catch
        {
            watchdog.StandardInput.Close();
            watchdog.Dispose();
            throw;
        }
    }

    /// <summary>Call this after the program has exited. The processes that it has left in the background keep running on Unix.</summary>
    public async ValueTask DisposeAsync()
    {
        if (_watchdog is not null)
        {
            TryWriteLine(_watchdog, "finished");
            await _watchdog.WaitForExitAsync();
            _watchdog.Dispose();
        }

        Process.Dispose();
    }

    private static void TryWriteLine(Process watchdog, string line)
    {
        try
        {
            watchdog.StandardInput.WriteLine(line);
        }
        catch (IOException)
        {
            // Somebody has killed the watchdog. That is no reason to end the program.
        }
    }
}
