using System.CommandLine;
using System.ComponentModel;
using System.Diagnostics;
using System.Globalization;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta lock</c>: acquires a distributed lock and runs a command while holding it.</summary>
internal static class LockCommand
{
    /// <summary>How long to wait after Ctrl-C before killing the child process. It receives Ctrl-C too, so it may exit by itself.</summary>
    private static readonly TimeSpan TimeToEnd = TimeSpan.FromSeconds(10);

    public static Command Create(CommonOptions common)
    {
        Positional<string> name = new("NAME", "Name of the lock. Only one caller can hold it at a time.");
        Positional<string[]> program = new("COMMAND",
            "Command to run while holding the lock. Put -- before it if it takes options. The command is terminated if the lock is lost. "
                + "It receives the lock's key and create revision in REGATTA_LOCK_KEY and REGATTA_LOCK_REVISION. If you omit the command, "
                + "the lock is held until you press Ctrl-C.")
        { Arity = ArgumentArity.ZeroOrMore };
        ValueOption<string> ttl = new(
            "--ttl", "DURATION", "Time after which the lock is released if this machine fails.", defaultValue: "30s");
        Command command = new(
            "lock", "Acquire a lock in a table and run a command while holding it. Uses the same locks as etcdctl lock.")
        {
            name, program, ttl, common.Table,
        };
        return common.Runs(common.Connected(command), async (run, token) =>
        {
            await using HeldLock held = await run.Client.Leases.LockAsync(
                run.Table, ByteString.CopyFromUtf8(run.Get(name)), LeaseId.Seconds(run.Get(ttl), "--ttl"), token);
            using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(token, held.Lost);
            if (run.Get(program) is { Length: > 0 } words)
            {
                int code = await RunAsync(words, held, ending.Token);
                return held.Lost.IsCancellationRequested ? throw Lost(run.Get(name)) : code;
            }

            await run.PrintFieldsAsync(("key", EscapedText.Of(held.Key.Span)), ("create_revision", held.CreateRevision));
            await Task.Delay(Timeout.InfiniteTimeSpan, run.Context.Clock, ending.Token)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            return held.Lost.IsCancellationRequested ? throw Lost(run.Get(name)) : ExitCode.Ok;
        });
    }

    private static CommandException Lost(string name) =>
        new(ExitCode.Failed, $"the lock {name} was lost: its lease was revoked or could not be renewed in time");

    private static async Task<int> RunAsync(string[] words, HeldLock held, CancellationToken ending)
    {
        ProcessStartInfo start = new(words[0], words[1..]) { UseShellExecute = false };
        start.Environment["REGATTA_LOCK_KEY"] = EscapedText.Of(held.Key.Span);
        start.Environment["REGATTA_LOCK_REVISION"] = held.CreateRevision.ToString(CultureInfo.InvariantCulture);
        using Process process = Start(start);
        try
        {
            await process.WaitForExitAsync(ending);
        }
        catch (OperationCanceledException)
        {
            await EndAsync(process, held.Lost);
        }

        return process.ExitCode;
    }

    /// <summary>Gives the child process time to exit after Ctrl-C, then kills it. Kills it at once if the lock is lost.</summary>
    private static async Task EndAsync(Process process, CancellationToken lost)
    {
        using CancellationTokenSource limit = CancellationTokenSource.CreateLinkedTokenSource(lost);
        limit.CancelAfter(TimeToEnd);
        try
        {
            await process.WaitForExitAsync(limit.Token);
        }
        catch (OperationCanceledException)
        {
            process.Kill(entireProcessTree: true);
            await process.WaitForExitAsync(CancellationToken.None);
        }
    }

    private static Process Start(ProcessStartInfo start)
    {
        try
        {
            return Process.Start(start)!;
        }
        catch (Win32Exception e)
        {
            throw new CommandException(ExitCode.Failed, $"the program {start.FileName} cannot be started: {e.Message}");
        }
    }
}
