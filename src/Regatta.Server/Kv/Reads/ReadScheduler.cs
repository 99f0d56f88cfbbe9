using Regatta.Core.Queries;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// Shares the processors between long reads and everything else. A read starts at once. If it takes more than a millisecond, it continues
/// in time slices of a few milliseconds, in order of arrival, and one processor is left to other work. So a client that counts whole tables
/// delays neither short calls nor the node's own work. Thread-safe.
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

    public static ReadScheduler ForThisMachine() => new(Math.Max(1, Environment.ProcessorCount - 1));

    /// <summary>
    /// Runs a read in time slices. If the first slice is not enough and too many long reads are in progress, discards the partial result
    /// and restarts the read later, so that queued reads hold no memory.
    /// </summary>
    /// <param name="open">Starts the read.</param>
    /// <param name="isLarge">Whether the request is expensive to process, so that even its first time slice must wait for a turn.</param>
    /// <exception cref="OperationCanceledException">Cancelled between two time slices.</exception>
    public async ValueTask<T> ReadAsync<T>(Func<IAnswerReader<T>> open, bool isLarge, CancellationToken cancellationToken)
    {
        IAnswerReader<T>? reader = open();
        bool isStarted = false;
        try
        {
            if (!isLarge && reader.Advance(FirstTurn))
                return reader.Take();
            isStarted = Started.Wait(0, CancellationToken.None);
            if (!isStarted)
            {
                reader.Dispose();
                reader = null;
                await Started.WaitAsync(cancellationToken);
                isStarted = true;
                reader = open();
            }

            await RunAsync(reader.Advance, isLarge: true, cancellationToken);
            return reader.Take();
        }
        finally
        {
            reader?.Dispose();
            if (isStarted)
                Started.Release();
        }
    }

    /// <param name="advance">Reads for about the given nanoseconds; returns true when done.</param>
    /// <param name="isLarge">The request itself is expensive to process: even its first time slice waits for a turn.</param>
    /// <exception cref="OperationCanceledException">Cancelled between two time slices.</exception>
    public async ValueTask RunAsync(Func<long, bool> advance, bool isLarge, CancellationToken cancellationToken)
    {
        bool isDone = !isLarge && advance(FirstTurn);
        while (!isDone)
        {
            await Turns.WaitAsync(cancellationToken);
            try
            {
                // Yields the thread to other work even if no read waits for a turn.
                await Task.Yield();
                isDone = advance(Turn);
            }
            finally
            {
                Turns.Release();
            }
        }
    }
}
