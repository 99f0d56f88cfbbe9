using System.ComponentModel;
using System.Diagnostics;
using System.Globalization;
using Regatta.Cli.Running;

namespace Regatta.Cli.Files;

internal sealed class SyncExecHook(string command, TimeSpan timeout, TimeProvider clock)
{
    /// <exception cref="CommandException">The command failed or timed out.</exception>
    public async Task RunAsync(string directory, ulong revision, CancellationToken token)
    {
        using Process process = StartProcess(directory, revision);
        try
        {
            await process.WaitForExitAsync(token).WaitAsync(timeout, clock, token);
        }
        catch (TimeoutException)
        {
            throw new CommandException(
                ExitCode.Failed, $"revision {revision} was synced, but the --exec command timed out after {timeout.TotalSeconds} s",
                "allow more time with --exec-timeout");
        }
        finally
        {
            if (!process.HasExited)
                process.Kill(entireProcessTree: true);
            await process.WaitForExitAsync(CancellationToken.None);
        }

        if (process.ExitCode != 0)
            throw new CommandException(
                ExitCode.Failed, $"the --exec command exited with code {process.ExitCode} after revision {revision} was synced");
    }

    private Process StartProcess(string directory, ulong revision)
    {
        // Redirect the shell command's output to standard error, because scripts may parse the standard output of `regatta sync`.
        ProcessStartInfo startInfo = new("/bin/sh", ["-c", "exec >&2; " + command]);
        startInfo.Environment["REGATTA_SYNC_DIR"] = directory;
        startInfo.Environment["REGATTA_SYNC_REVISION"] = revision.ToString(CultureInfo.InvariantCulture);
        try
        {
            return Process.Start(startInfo)!;
        }
        catch (Win32Exception e)
        {
            throw new CommandException(ExitCode.Failed, $"cannot run the --exec command: {e.Message}");
        }
    }
}
