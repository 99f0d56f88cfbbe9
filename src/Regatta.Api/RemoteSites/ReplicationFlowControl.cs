namespace Regatta.Api.RemoteSites;

/// <summary>
/// Implements flow control for replication. The budget limits the bytes in flight to a follower node, and is divided among its tables.
/// Thread-safe.
/// </summary>
/// <remarks>
/// A table's share is normally the budget divided by the number of tables. For a table that is catching up, the divisor counts only the
/// lagging tables. This larger share lets a single lagging table saturate a high-latency link.
/// </remarks>
internal sealed class ReplicationFlowControl(long bytes)
{
    /// <summary>An update of at least this size must wait in <see cref="AcquireDecodePermitAsync"/> before it is unpacked.</summary>
    public const int LargeUpdateBytes = 64 << 10;

    private const long MinWindowBytes = 32 << 10;
    private const long MaxWindowBytes = 2 << 20;

    private int _tableCount;
    private int _laggingTableCount;

    public long TotalBudgetBytes => bytes;

    private SemaphoreSlim DecodePermits { get; } = new((int)Math.Clamp(bytes / MaxWindowBytes, 1, int.MaxValue));

    /// <summary>
    /// Waits until the caller is allowed to decode a large replication update. Only a few are decoded at a time, to limit memory use. Flow
    /// control alone is not enough, because a revision is always sent whole, even if it exceeds the table's flow-control window.
    /// </summary>
    /// <returns>
    /// A permit that the caller must dispose when it is done. The permit also expires after a few seconds, so that a stalled table does not
    /// block the others.
    /// </returns>
    public async Task<IDisposable> AcquireDecodePermitAsync(TimeProvider time, CancellationToken cancellationToken)
    {
        await DecodePermits.WaitAsync(cancellationToken);
        return new DecodePermit(DecodePermits, time);
    }

    public TableFlowCredit OpenTableCredit()
    {
        Interlocked.Increment(ref _tableCount);
        return new TableFlowCredit(this);
    }

    private long GetTableWindowBytes(bool isLagging) =>
        Math.Clamp(bytes / Volatile.Read(ref isLagging ? ref _laggingTableCount : ref _tableCount), MinWindowBytes, MaxWindowBytes);

    private sealed class DecodePermit : IDisposable
    {
        private static readonly TimeSpan MaxHoldTime = TimeSpan.FromSeconds(5);

        private readonly ITimer _autoReleaseTimer;
        private SemaphoreSlim? _permits;

        public DecodePermit(SemaphoreSlim permits, TimeProvider time)
        {
            _permits = permits;
            _autoReleaseTimer = time.CreateTimer(_ => Release(), null, MaxHoldTime, Timeout.InfiniteTimeSpan);
        }

        public void Dispose()
        {
            _autoReleaseTimer.Dispose();
            Release();
        }

        private void Release() => Interlocked.Exchange(ref _permits, null)?.Release();
    }

    /// <summary>
    /// Tracks one table's flow-control credit: how many more bytes the sender is allowed to send. Not thread-safe; dispose it once.
    /// </summary>
    public sealed class TableFlowCredit(ReplicationFlowControl budget) : IDisposable
    {
        private long _creditBytes;
        private bool _isLagging;

        /// <summary>
        /// Deducts a processed update from the table's credit, and tops the credit up to the table's flow-control window.
        /// </summary>
        /// <param name="usedBytes">The uncompressed size of the update that was just processed, or 0 for the initial grant.</param>
        /// <param name="isLagging">True if the sender has more changes waiting for this table.</param>
        /// <returns>
        /// The additional credit to grant to the sender, in bytes. Zero if less than a quarter of the window has been used.
        /// </returns>
        public uint Refill(int usedBytes, bool isLagging)
        {
            SetLagging(isLagging);
            _creditBytes -= usedBytes;
            long window = budget.GetTableWindowBytes(isLagging);
            long grant = window - _creditBytes >= window / 4 ? window - _creditBytes : 0;
            _creditBytes += grant;
            return (uint)grant;
        }

        public void Dispose()
        {
            SetLagging(false);
            Interlocked.Decrement(ref budget._tableCount);
        }

        private void SetLagging(bool isLagging)
        {
            if (isLagging != _isLagging)
                Interlocked.Add(ref budget._laggingTableCount, isLagging ? 1 : -1);
            _isLagging = isLagging;
        }
    }
}
