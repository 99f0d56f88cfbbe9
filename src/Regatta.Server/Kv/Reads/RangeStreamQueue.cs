using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// Lets streamed ranges take turns, because each holds a page of memory and a read snapshot. A stream that waits holds neither.
/// Thread-safe.
/// </summary>
/// <remarks>
/// Slow clients may keep half of the turns. If more are slow while others wait, those that became slow last are cancelled. So the queue
/// always moves, and on a slow network the earlier ones still finish.
/// </remarks>
internal sealed class RangeStreamQueue
{
    // With little memory the pages shrink instead. This many of the largest values still fit into the smallest budget for calls.
    private const int MinTurns = 8;

    // A client is slow if it takes this long for a page.
    private static readonly TimeSpan SlowPageTime = TimeSpan.FromSeconds(15);
    private static readonly TimeSpan SlowClientCheckInterval = TimeSpan.FromSeconds(1);

    private readonly TimeProvider _time;
    private readonly TimeSpan _stallTimeout;
    private readonly int _maxSlowCount;
    private int _slowCount;
    private int _waitingCount;

    public RangeStreamQueue(ServerOptions options, TimeProvider time)
    {
        long bytes = options.CallBytes / 2;
        long turns = Math.Min(options.MaxOpenIterations, Math.Max(MinTurns, bytes / options.PageBytes));
        Turns = new OpenViewLimiter((int)turns, "IterateRange");
        PageBytes = (int)Math.Min(options.PageBytes, bytes / turns);
        (_time, _stallTimeout, _maxSlowCount) = (time, options.ApiStallTimeout, (int)(turns + 1) / 2);
    }

    public OpenViewLimiter Turns { get; }

    /// <summary>The pages of all turns take at most half of the memory for calls.</summary>
    public int PageBytes { get; }

    /// <summary>Waits until the call is cancelled or its own deadline passes. Dispose the result to end the turn.</summary>
    public async ValueTask<IDisposable> WaitForTurnAsync(Call call)
    {
        Interlocked.Increment(ref _waitingCount);
        try
        {
            return await Turns.AcquireAsync(call.Cancellation);
        }
        catch (OperationCanceledException)
        {
            throw new ServerException(ErrorKind.Cancelled, "the call was cancelled or its deadline passed while it waited for its turn");
        }
        finally
        {
            Interlocked.Decrement(ref _waitingCount);
        }
    }

    /// <summary>Sends a page of a stream that has its turn.</summary>
    /// <param name="stall">Is made to expire if the client must give up its turn.</param>
    public async Task SendAsync(ReadResult page, Func<ReadResult, CancellationToken, Task> send, TimeLimit stall)
    {
        stall.Restart(_stallTimeout);
        Task sending = send(page, stall.Token);
        for (TimeSpan wait = SlowPageTime; !await CompletesWithinAsync(sending, wait); wait = SlowClientCheckInterval)
        {
            if (await TryWaitAsSlowClientAsync(sending))
                break;
            if (Volatile.Read(ref _waitingCount) > 0)
                stall.Restart(TimeSpan.Zero);
        }

        await sending;
        stall.Restart(Timeout.InfiniteTimeSpan);
    }

    private async Task<bool> CompletesWithinAsync(Task sending, TimeSpan limit)
    {
        await sending.WaitAsync(limit, _time).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return sending.IsCompleted;
    }

    /// <returns>False at once if slow clients already have their share of the turns.</returns>
    private async Task<bool> TryWaitAsSlowClientAsync(Task sending)
    {
        bool hasRoom = Interlocked.Increment(ref _slowCount) <= _maxSlowCount;
        if (hasRoom)
            await sending.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        Interlocked.Decrement(ref _slowCount);
        return hasRoom;
    }
}
