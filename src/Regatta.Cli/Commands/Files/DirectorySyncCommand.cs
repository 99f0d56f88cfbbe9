using System.CommandLine;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Platform;

namespace Regatta.Cli.Commands.Files;

internal static class DirectorySyncCommand
{
    public static Command Create(CommonCliOptions common)
    {
        Positional<string> directory = new("DIR", "Directory to keep up to date. Must be new or empty the first time.");
        ValueOption<string?> check = new("--check", "COMMAND",
            "Shell command that must accept new files before they go live. REGATTA_SYNC_DIR names a temporary copy of them. "
                + "If it fails, the current files stay, and a staged release is rejected.");
        ValueOption<string?> exec = new("--exec", "COMMAND",
            "Shell command to run after the files have changed. Retried until it succeeds, even across restarts. "
                + "REGATTA_SYNC_DIR and REGATTA_SYNC_REVISION are set for it. If it fails, a staged release is rejected.");
        ValueOption<string> timeout = new("--exec-timeout", "DURATION", "Kill either command after this time.", defaultValue: "1m");
        ValueOption<string?> splay = new("--splay", "DURATION",
            "Wait for a random time, up to this long, before replacing the files. Keeps many hosts from reloading at once.");
        Flag once = new("--once", "Update the directory once and exit. Fail instead of retrying, or of waiting for the first key.");
        ValueOption<string[]> modes = new("--mode", "[PATTERN=]MODE",
            "Octal permissions of all files, or of those that match a pattern as in .gitignore, such as '*.key=600'. "
                + "Can be repeated; the last matching pattern wins. "
                + "Default: 640, or 644 in a directory that 1.0.0-rc.3 or earlier has filled.");
        Command command = new("sync",
            "Keep a directory equal to the keys under a prefix, until Ctrl-C. All files switch in one step and never go back to an "
                + "older revision. They stay as they are while no node answers.") { directory, check, exec, timeout, splay, once, modes };
        KeyPrefixOptions options = new(command, common);
        return common.SetAction(command, async (run, token) =>
        {
            if (!FileSystem.CanReplaceSymlinks)
                throw CommandException.UsageError(
                    "`regatta sync` is not supported on Windows, which cannot switch symbolic links atomically",
                    "use `regatta export --dir` to copy the keys once");
            if (!run.Get(once) && run.GetFormat() is OutputFormat.Json or OutputFormat.Table)
                throw CommandException.UsageError(
                    "sync prints continuously, so -o json and -o table work only with --once", "use -o jsonl");
            if (run.Get(once) && run.Get(splay) is not null)
                throw CommandException.UsageError("--once updates the directory at once, so it takes no --splay", "remove one of them");
            TimeSpan hookTimeout = DurationArgument.Parse(run.Get(timeout), timeout.Name);
            SyncOptions sync = new(
                run.Get(check) is { } checkLine ? new SyncHook(check.Name, checkLine, hookTimeout, run.Context.Clock) : null,
                run.Get(exec) is { } execLine ? new SyncHook(exec.Name, execLine, hookTimeout, run.Context.Clock) : null,
                run.Get(splay) is { } maxDelay ? DurationArgument.Parse(maxDelay, splay.Name) : null);
            KeyFolder folder = options.GetFolder(run);
            using SyncedDirectory target = new(run.Get(directory), new SyncFileModes(run.Get(modes)), run.Context.Clock);
            await using DirectorySyncLoop loop = new(run, folder, target, sync);
            try
            {
                await (run.Get(once) ? loop.RunOnceAsync(token) : loop.RunAsync(token));
            }
            catch (OperationCanceledException) when (token.IsCancellationRequested && !run.Get(once))
            {
                // Ctrl-C is the normal way to stop.
            }
        });
    }
}
