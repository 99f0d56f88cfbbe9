using System.ComponentModel;
using System.Diagnostics;
using System.Globalization;
using System.Runtime.Versioning;
using Regatta.Cli.Running;
using Regatta.Platform;

namespace Regatta.Cli.Files;

/// <summary>A command that <c>regatta sync</c> runs on a version of its files.</summary>
/// <param name="option">The option that names the command, for messages.</param>
[UnsupportedOSPlatform("windows")]
internal sealed class SyncHook(string option, string command, TimeSpan timeout, TimeProvider clock)
{
    private const string Shell = "/bin/sh";

    // A child that the command leaves running can keep the pipe open for ever.
    private static readonly TimeSpan DrainTimeout = TimeSpan.FromSeconds(1);

    private readonly ShellFreeCommand? _withoutShell = File.Exists(Shell) ? null : new ShellFreeCommand(option, command);

    /// <returns>How the command failed, or null if it succeeded.</returns>
    /// <exception cref="CommandException">The command could not start, which says nothing about the files.</exception>
    public async Task<string?> RunAsync(string directory, ulong revision, CancellationToken token)
    {
        using Process process = StartProcess(directory, revision);
        using CancellationTokenSource drain = new(Timeout.InfiniteTimeSpan, clock);
        Task copying = process.StartInfo.RedirectStandardOutput ? CopyToStandardErrorAsync(process, drain.Token) : Task.CompletedTask;
        try
        {
            await process.WaitForExitAsync(token).WaitAsync(timeout, clock, token);
            return process.ExitCode == 0 ? null : $"the {option} command exited with code {process.ExitCode}";
        }
        catch (TimeoutException)
        {
            return $"the {option} command timed out (--exec-timeout is {timeout.TotalSeconds} s)";
        }
        finally
        {
            if (!process.HasExited)
                process.Kill(entireProcessTree: true);
            await process.WaitForExitAsync(CancellationToken.None);
            drain.CancelAfter(DrainTimeout);
            await copying.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    private static async Task CopyToStandardErrorAsync(Process process, CancellationToken token)
    {
        await using Stream output = process.StandardOutput.BaseStream, errors = new BestEffortOutput(StandardStreams.OpenError());
        await output.CopyToAsync(errors, token);
    }

    private Process StartProcess(string directory, ulong revision)
    {
        Dictionary<string, string> variables = new()
        {
            ["REGATTA_SYNC_DIR"] = directory,
            ["REGATTA_SYNC_REVISION"] = revision.ToString(CultureInfo.InvariantCulture),
        };
        // The command's output goes to standard error, because scripts may parse the standard output of `regatta sync`.
        ProcessStartInfo startInfo = _withoutShell is null
            ? new(Shell, ["-c", "exec >&2; " + command])
            : new(_withoutShell.Program, _withoutShell.ExpandArguments(variables)) { RedirectStandardOutput = true };
        foreach ((string name, string value) in variables)
            startInfo.Environment[name] = value;
        try
        {
            return ChildProcess.Start(startInfo);
        }
        catch (Win32Exception e)
        {
            throw new CommandException(ExitCode.Failed, $"cannot run the {option} command: {e.Message}");
        }
    }
}
