using Grpc.Core;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>
/// Keeps tables from accepting writes while a command replaces them. The node ends the freeze if this process dies or hangs. It then
/// refuses the replacement, so a failure needs no handling here. Thread-safe.
/// </summary>
internal sealed class KeptFreeze : IAsyncDisposable
{
    private static readonly TimeSpan HeartbeatInterval = TimeSpan.FromSeconds(5);
    private static readonly TimeSpan MaxInputPause = TimeSpan.FromMinutes(2);

    private readonly CommandInvocation _run;
    private readonly TaskCompletionSource _finished = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly Task _keeping;

    // The read that the command is waiting for, or null.
    private volatile InputRead? _input;

    private KeptFreeze(CommandInvocation run, DuplexCall<FreezeRequest, FreezeResponse>? call, long id)
    {
        (_run, Id) = (run, id);
        _keeping = call is null ? Task.CompletedTask : KeepAsync(call);
    }

    /// <summary>The id to pass with each replacement. 0 if nothing is frozen.</summary>
    public long Id { get; }

    public static async Task<KeptFreeze> BeginAsync(CommandInvocation run, string[] tables, CancellationToken token)
    {
        if (tables.Length == 0)
            return new KeptFreeze(run, call: null, id: 0);
        DuplexCall<FreezeRequest, FreezeResponse> call = run.Client.Backups.OpenFreeze();
        try
        {
            FreezeResponse frozen = await call.SendAndReceiveAsync(new FreezeRequest { Tables = { tables } }, token);
            return new KeptFreeze(run, call, frozen.Id);
        }
        catch (RegattaException e) when (e.Status == StatusCode.Unimplemented)
        {
            call.Dispose();
            run.Warn("this node runs an older version, which accepts writes while it replaces a table, and loses them", "stop all writers");
            return new KeptFreeze(run, call: null, id: 0);
        }
        catch
        {
            call.Dispose();
            throw;
        }
    }

    /// <summary>Runs a read of the command's input, and gives the freeze up if that read is stuck. Calls must not overlap.</summary>
    /// <param name="getPosition">Changes while a long read makes progress. Null once it needs no more input. Thread-safe.</param>
    public async Task<T> ReadInputAsync<T>(Func<Task<T>> read, Func<long?>? getPosition = null)
    {
        _input = new InputRead(getPosition);
        try
        {
            return await read();
        }
        finally
        {
            _input = null;
        }
    }

    /// <summary>Waits briefly until the node has ended the freeze, so that the next command can write.</summary>
    public async ValueTask DisposeAsync()
    {
        _finished.TrySetResult();
        await _keeping;
    }

    private async Task KeepAsync(DuplexCall<FreezeRequest, FreezeResponse> call)
    {
        using (call)
        {
            try
            {
                await SendHeartbeatsAsync(call);
                using CancellationTokenSource limit = new(HeartbeatInterval, _run.Context.Clock);
                await call.SendAndReceiveAsync(new FreezeRequest { Last = true }, limit.Token);
            }
            catch (Exception e) when (e is RegattaException or OperationCanceledException)
            {
                // The freeze ends with its stream.
            }
        }
    }

    private async Task SendHeartbeatsAsync(DuplexCall<FreezeRequest, FreezeResponse> call)
    {
        TimeProvider clock = _run.Context.Clock;
        (InputRead?, long?) lastProgress = default;
        long progressedAt = clock.GetTimestamp();
        while (true)
        {
            await _finished.Task.WaitAsync(HeartbeatInterval, clock).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (_finished.Task.IsCompleted)
                return;
            InputRead? input = _input;
            long? position = input?.Position;
            (InputRead?, long?) progress = (input, position);
            if (position is null || progress != lastProgress)
                (lastProgress, progressedAt) = (progress, clock.GetTimestamp());
            if (clock.GetElapsedTime(progressedAt) >= MaxInputPause)
                break;
            await call.SendAsync(new FreezeRequest(), CancellationToken.None);
        }

        _run.Warn(
            $"the input has paused for {MaxInputPause.TotalMinutes} minutes, so writes are accepted again, and nothing more is replaced",
            "copy the input to this machine, and run the command on that copy");
    }

    private sealed class InputRead(Func<long?>? getPosition)
    {
        public long? Position => getPosition is null ? 0 : getPosition();
    }
}
