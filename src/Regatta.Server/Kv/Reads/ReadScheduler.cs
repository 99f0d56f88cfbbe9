using Regatta.Core;
using Regatta.Core.Queries;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// Keeps long reads, such as counting a whole table, from delaying short calls and the node's own work. A read starts immediately. If it
/// takes more than a millisecond, it takes turns with other long reads, in FIFO order and in time slices of a few milliseconds. One
/// processor is left free for other work. Thread-safe.
/// </summary>
/// <param name="atOnce">Maximum number of long reads that run at a time, at least 1.</param>
internal sealed class ReadScheduler(int atOnce)
{
    private const long FirstTurn = 1_000_000;
    private const long Turn = 4_000_000;

    // Limits the long reads in progress, because each holds up to a page of results while it waits for its next time slice.
    private const int MostStarted = 16;

    private SemaphoreSlim Turns { get; } = new(atOnce);

    private SemaphoreSlim Started { get; } = new(MostStarted);

    // Counts have limits of their own. They hold no records, and can run for so long that other reads must not queue after them.
    private SemaphoreSlim StartedCounts { get; } = new(MostStarted);

    private PartialResults CountResults { get; } = new(long.MaxValue);

    public PartialResults Results { get; init; } = new(long.MaxValue);

    /// <param name="resultBytes">The limit of <see cref="PartialResults"/>.</param>
    public static ReadScheduler ForThisMachine(long resultBytes = long.MaxValue) =>
        new(Math.Max(1, Environment.ProcessorCount - 1)) { Results = new(resultBytes) };

    /// <summary>
    /// Runs a read in time slices. If the first slice is not enough and too many long reads are in progress, discards the partial result
    /// and restarts the read later, so that queued reads hold no memory.
    /// </summary>
    /// <param name="open">Starts the read.</param>
    /// <param name="isLarge">Whether the request is expensive to process, so that even its first time slice must wait for a turn.</param>
    /// <exception cref="OperationCanceledException">Cancelled between two time slices.</exception>
    public ValueTask<T> ReadAsync<T>(Func<IAnswerReader<T>> open, bool isLarge, CancellationToken cancellationToken) =>
        ReadAsync(open, isLarge, isCount: false, cancellationToken);

    /// <summary>Counts the keys of a range in time slices.</summary>
    public ValueTask<RangePage> CountAsync(ITableView view, KeyRange keys, CancellationToken cancellationToken) =>
        ReadAsync(() => new KeyCounter(view, keys), isLarge: false, isCount: true, cancellationToken);

    /// <param name="isCount">Whether the read only counts keys.</param>
    public async ValueTask<T> ReadAsync<T>(Func<IAnswerReader<T>> open, bool isLarge, bool isCount, CancellationToken cancellationToken)
    {
        SemaphoreSlim started = isCount ? StartedCounts : Started;
        using PartialResults.Read result = new(isCount ? CountResults : Results);
        IAnswerReader<T>? reader = open();
        bool isStarted = false;
        try
        {
            if (!isLarge && result.Advance(reader.Advance, FirstTurn))
                return reader.Take();
            isStarted = !result.MustWait && started.Wait(0, CancellationToken.None);
            if (!isStarted)
            {
                reader.Dispose();
                reader = null;
                result.Discard();
                await started.WaitAsync(cancellationToken);
                isStarted = true;
                reader = open();
            }

            await RunAsync(reader.Advance, isLarge: true, result, cancellationToken);
            return reader.Take();
        }
        finally
        {
            reader?.Dispose();
            if (isStarted)
                started.Release();
        }
    }

    /// <summary>Runs a read to completion in time slices, taking turns with other long reads.</summary>
    /// <param name="advance">
    /// Continues the read for about the given number of nanoseconds, and returns true when the read is complete.
    /// </param>
    /// <param name="isLarge">
    /// True if the request is expensive, so that even its first slice must wait its turn. If false, the first slice runs immediately.
    /// </param>
    /// <exception cref="OperationCanceledException">Cancelled between two time slices.</exception>
    public ValueTask RunAsync(Func<long, bool> advance, bool isLarge, CancellationToken cancellationToken) =>
        RunAsync(advance, isLarge, result: null, cancellationToken);

    /// <summary>Runs a read that collects records and cannot be restarted. It pauses while other reads hold too much memory.</summary>
    public async ValueTask CollectAsync(Func<long, bool> advance, bool isLarge, CancellationToken cancellationToken)
    {
        using PartialResults.Read result = new(Results);
        await RunAsync(advance, isLarge || result.MustWait, result, cancellationToken);
    }

    private async ValueTask RunAsync(
        Func<long, bool> advance, bool isLarge, PartialResults.Read? result, CancellationToken cancellationToken)
    {
        bool isDone = !isLarge && (result?.Advance(advance, FirstTurn) ?? advance(FirstTurn));
        Task? turn = null;
        while (!isDone)
        {
            if (turn is null && result is { MustWait: true })
                await result.WaitAsync(cancellationToken);
            await (turn ?? Turns.WaitAsync(cancellationToken));
            try
            {
                // Yield explicitly, so that other work gets the thread even if the wait above completed immediately.
                await Task.Yield();
                turn = null;
                if (result is { MustWait: true })
                    continue;
                isDone = result?.Advance(advance, Turn) ?? advance(Turn);
                // Join the queue before giving up the turn. Otherwise the others overtake this read whenever its thread is preempted.
                turn = isDone ? null : Turns.WaitAsync(cancellationToken);
            }
            finally
            {
                Turns.Release();
            }
        }
    }
}
