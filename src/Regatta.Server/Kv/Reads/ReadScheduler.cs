using Regatta.Core;
using Regatta.Core.Queries;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// Keeps long reads, such as counting a whole table, from delaying short calls and the node's own work. A read starts immediately. If it
/// takes more than a millisecond, it takes turns with other long reads, in FIFO order and in time slices of a few milliseconds. One
/// processor is left free for other work. Thread-safe.
/// </summary>
/// <param name="maxConcurrency">Maximum number of long reads that run at a time, at least 1.</param>
internal sealed class ReadScheduler(int maxConcurrency)
{
    private const long FirstSliceNanos = 1_000_000;
    private const long TimeSliceNanos = 4_000_000;

    // Limits the long reads in progress, because each holds up to a page of results while it waits for its next time slice.
    private const int MaxActiveReads = 16;

    private SemaphoreSlim CpuSlots { get; } = new(maxConcurrency);

    private SemaphoreSlim LongReadSlots { get; } = new(MaxActiveReads);

    // Counts have limits of their own. They hold no records, and can run for so long that other reads must not queue after them.
    private SemaphoreSlim CountQuerySlots { get; } = new(MaxActiveReads);

    private ReadMemoryBudget CountQueryMemoryBudget { get; } = new(long.MaxValue);

    public ReadMemoryBudget MemoryBudget { get; init; } = new(long.MaxValue);

    public static ReadScheduler ForThisMachine(long maxResultBytes = long.MaxValue) =>
        new(Math.Max(1, Environment.ProcessorCount - 1)) { MemoryBudget = new(maxResultBytes) };

    /// <summary>
    /// Runs a read in time slices. If the first slice is not enough and too many long reads are in progress, discards the partial result
    /// and restarts the read later, so that queued reads hold no memory.
    /// </summary>
    /// <param name="isLarge">Whether the request is expensive to process, so that even its first time slice must wait for a turn.</param>
    /// <exception cref="OperationCanceledException">Cancelled between two time slices.</exception>
    public ValueTask<T> ReadAsync<T>(Func<IIncrementalQuery<T>> open, bool isLarge, CancellationToken cancellationToken) =>
        ReadAsync(open, isLarge, isCount: false, cancellationToken);

    public ValueTask<RangePage> CountAsync(ITableView view, KeyRange keys, CancellationToken cancellationToken) =>
        ReadAsync(() => new KeyCounter(view, keys), isLarge: false, isCount: true, cancellationToken);

    public async ValueTask<T> ReadAsync<T>(Func<IIncrementalQuery<T>> open, bool isLarge, bool isCount, CancellationToken cancellationToken)
    {
        SemaphoreSlim slots = isCount ? CountQuerySlots : LongReadSlots;
        using ReadMemoryBudget.ReadMemoryReservation reservation = new(isCount ? CountQueryMemoryBudget : MemoryBudget);
        IIncrementalQuery<T>? reader = open();
        bool hasSlot = false;
        try
        {
            if (!isLarge && reservation.RunAndChargeSlice(reader.Advance, FirstSliceNanos))
                return reader.TakeResult();
            hasSlot = !reservation.MustWait && slots.Wait(0, CancellationToken.None);
            if (!hasSlot)
            {
                reader.Dispose();
                reader = null;
                reservation.Discard();
                await slots.WaitAsync(cancellationToken);
                hasSlot = true;
                reader = open();
            }

            await RunAsync(reader.Advance, isLarge: true, reservation, cancellationToken);
            return reader.TakeResult();
        }
        finally
        {
            reader?.Dispose();
            if (hasSlot)
                slots.Release();
        }
    }

    /// <param name="advance">Reads for about the given number of nanoseconds, and returns true when it is done.</param>
    /// <param name="isLarge">Whether even the first slice must wait for its turn.</param>
    /// <exception cref="OperationCanceledException">Cancelled between two time slices.</exception>
    public ValueTask RunAsync(Func<long, bool> advance, bool isLarge, CancellationToken cancellationToken) =>
        RunAsync(advance, isLarge, reservation: null, cancellationToken);

    /// <summary>
    /// Waits after the long reads, and after all work that the thread pool has queued. The caller may then work for about a millisecond.
    /// However many callers wait, they add only a few items to the thread pool's queue.
    /// </summary>
    public ValueTask WaitForTurnAsync(CancellationToken cancellationToken) => RunAsync(static _ => true, isLarge: true, cancellationToken);

    /// <summary>Runs a read that collects records and cannot be restarted. It pauses while other reads hold too much memory.</summary>
    public async ValueTask CollectAsync(Func<long, bool> advance, bool isLarge, CancellationToken cancellationToken)
    {
        using ReadMemoryBudget.ReadMemoryReservation reservation = new(MemoryBudget);
        await RunAsync(advance, isLarge || reservation.MustWait, reservation, cancellationToken);
    }

    private async ValueTask RunAsync(
        Func<long, bool> advance, bool isLarge, ReadMemoryBudget.ReadMemoryReservation? reservation, CancellationToken cancellationToken)
    {
        bool isDone = !isLarge && (reservation?.RunAndChargeSlice(advance, FirstSliceNanos) ?? advance(FirstSliceNanos));
        Task? slotWait = null;
        while (!isDone)
        {
            if (slotWait is null && reservation is { MustWait: true })
                await reservation.WaitAsync(cancellationToken);
            await (slotWait ?? CpuSlots.WaitAsync(cancellationToken));
            try
            {
                // Yield explicitly, so that other work gets the thread even if the wait above completed immediately.
                await Task.Yield();
                slotWait = null;
                if (reservation is { MustWait: true })
                    continue;
                isDone = reservation?.RunAndChargeSlice(advance, TimeSliceNanos) ?? advance(TimeSliceNanos);
                // Join the queue before giving up the turn. Otherwise the others overtake this read whenever its thread is preempted.
                slotWait = isDone ? null : CpuSlots.WaitAsync(cancellationToken);
            }
            finally
            {
                CpuSlots.Release();
            }
        }
    }
}
