using System.CommandLine;
using System.ComponentModel;
using System.Diagnostics;
using System.Globalization;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Platform;

namespace Regatta.Cli.Commands;

internal static class LockCommand
{
    /// <summary>How long to wait after Ctrl-C or SIGTERM before killing the child process, which receives that signal too.</summary>
    private static readonly TimeSpan KillGracePeriod = TimeSpan.FromSeconds(10);

    public static Command Create(CommonCliOptions common)
    {
        Positional<string> name = new("NAME", "Name of the lock. Only one caller can hold it at a time.");
        Positional<string[]> program = new("COMMAND",
            "Command to run while holding the lock. Put -- before it if it takes options. The command is terminated if the lock is lost, "
                + "or if regatta is killed. It receives the lock's key and create revision in REGATTA_LOCK_KEY and REGATTA_LOCK_REVISION. "
                + "If you omit the command, the lock is held until you press Ctrl-C.")
        { Arity = ArgumentArity.ZeroOrMore };
        ValueOption<string> ttl = new(
            "--ttl", "DURATION", "Time after which the lock is released if this machine fails.", defaultValue: "30s");
        Command command = new(
            "lock", "Acquire a lock in a table and run a command while holding it. Uses the same locks as etcdctl lock.")
        {
            name, program, ttl, common.Table,
        };
        return common.SetAction(common.WithClientOptions(command), async (run, token) =>
        {
            if (run.Get(program) is ["", ..])
                throw CommandException.UsageError("COMMAND is empty", EmptyValueCheck.Hint);
            await using HeldLock heldLock = await run.Client.Leases.LockAsync(
                run.Table, ByteString.CopyFromUtf8(run.Get(name)), LeaseArguments.ParseTtlSeconds(run.Get(ttl), "--ttl"), token);
            using CancellationTokenSource stop = CancellationTokenSource.CreateLinkedTokenSource(token, heldLock.Lost);
            if (run.Get(program) is { Length: > 0 } arguments)
            {
                int code = await RunAsync(arguments, heldLock, run.Context.Sigterm, stop.Token);
                if (heldLock.Lost.IsCancellationRequested)
                    throw LockLostError(run.Get(name));
                return code;
            }

            await run.PrintFieldsAsync(("key", ByteEscaping.Escape(heldLock.Key.Span)), ("create_revision", heldLock.CreateRevision));
            await Task.Delay(Timeout.InfiniteTimeSpan, run.Context.Clock, stop.Token)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (heldLock.Lost.IsCancellationRequested)
                throw LockLostError(run.Get(name));
            return ExitCode.Ok;
        });
    }

    private static CommandException LockLostError(string name) =>
        new(ExitCode.Failed, $"the lock {name} was lost: its lease was revoked or could not be renewed in time");

    private static async Task<int> RunAsync(string[] arguments, HeldLock heldLock, CancellationToken sigterm, CancellationToken stop)
    {
        ProcessStartInfo startInfo = new(arguments[0], arguments[1..]) { UseShellExecute = false };
        startInfo.Environment["REGATTA_LOCK_KEY"] = ByteEscaping.Escape(heldLock.Key.Span);
        startInfo.Environment["REGATTA_LOCK_REVISION"] = heldLock.CreateRevision.ToString(CultureInfo.InvariantCulture);
        await using DependentProcess child = StartChildProcess(startInfo);
        Process process = child.Process;
        // Ctrl-C needs no forwarding, because the terminal sends it to both processes.
        await using CancellationTokenRegistration forwarding = sigterm.Register(() => ChildProcess.SendSigterm(process));
        try
        {
            await process.WaitForExitAsync(stop);
        }
        catch (OperationCanceledException)
        {
            await TerminateAsync(process, heldLock.Lost);
        }

        return process.ExitCode;
    }

    /// <summary>Gives the child process time to exit after a signal, then kills it. Kills it at once if the lock is lost.</summary>
    private static async Task TerminateAsync(Process process, CancellationToken lockLost)
    {
        using CancellationTokenSource timeout = CancellationTokenSource.CreateLinkedTokenSource(lockLost);
        timeout.CancelAfter(KillGracePeriod);
        try
        {
            await process.WaitForExitAsync(timeout.Token);
        }
        catch (OperationCanceledException)
        {
            process.Kill(entireProcessTree: true);
            await process.WaitForExitAsync(CancellationToken.None);
        }
    }

    private static DependentProcess StartChildProcess(ProcessStartInfo startInfo)
    {
        try
        {
            return DependentProcess.Start(startInfo);
        }
        catch (Win32Exception e)
        {
            throw new CommandException(ExitCode.Failed, $"the program {startInfo.FileName} cannot be started: {e.Message}");
        }
    }
}
