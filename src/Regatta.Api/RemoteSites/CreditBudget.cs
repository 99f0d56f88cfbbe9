namespace Regatta.Api.RemoteSites;

/// <summary>
/// Implements flow control for replication. The budget limits the bytes in flight to a follower node, and is divided among its tables.
/// Thread-safe.
/// </summary>
/// <remarks>
/// A table's share is normally the budget divided by the number of tables. For a table that is catching up, the divisor counts only the
/// lagging tables. This larger share lets a single lagging table saturate a high-latency link.
/// </remarks>
internal sealed class CreditBudget(long bytes)
{
    /// <summary>An update of at least this size must wait in <see cref="TakeTurnAsync"/> before it is unpacked.</summary>
    public const int LargeBytes = 64 << 10;

    private const long LeastWindow = 32 << 10;
    private const long MostWindow = 2 << 20;

    private int _tables;
    private int _lagging;

    public long Bytes => bytes;

    private SemaphoreSlim Turns { get; } = new((int)Math.Clamp(bytes / MostWindow, 1, int.MaxValue));

    /// <summary>
    /// Waits until the caller is allowed to decode a large replication update. Only a few are decoded at a time, to limit memory use. Flow
    /// control alone is not enough, because a revision is always sent whole, even if it exceeds the table's flow-control window.
    /// </summary>
    /// <returns>
    /// A permit that the caller must dispose when it is done. The permit also expires after a few seconds, so that a stalled table does not
    /// block the others.
    /// </returns>
    public async Task<IDisposable> TakeTurnAsync(TimeProvider time, CancellationToken cancellationToken)
    {
        await Turns.WaitAsync(cancellationToken);
        return new Turn(Turns, time);
    }

    public Account Open()
    {
        Interlocked.Increment(ref _tables);
        return new Account(this);
    }

    private long Window(bool lags) => Math.Clamp(bytes / Volatile.Read(ref lags ? ref _lagging : ref _tables), LeastWindow, MostWindow);

    private sealed class Turn : IDisposable
    {
        private static readonly TimeSpan Longest = TimeSpan.FromSeconds(5);

        private readonly ITimer _timer;
        private SemaphoreSlim? _turns;

        public Turn(SemaphoreSlim turns, TimeProvider time)
        {
            _turns = turns;
            _timer = time.CreateTimer(_ => End(), null, Longest, Timeout.InfiniteTimeSpan);
        }

        public void Dispose()
        {
            _timer.Dispose();
            End();
        }

        private void End() => Interlocked.Exchange(ref _turns, null)?.Release();
    }

    /// <summary>
    /// Tracks one table's flow-control credit: how many more bytes the sender is allowed to send. Not thread-safe; dispose it once.
    /// </summary>
    public sealed class Account(CreditBudget budget) : IDisposable
    {
        private long _credit;
        private bool _lags;

        /// <summary>
        /// Deducts a processed update from the table's credit, and tops the credit up to the table's flow-control window.
        /// </summary>
        /// <param name="used">The uncompressed size of the update that was just processed, or 0 for the initial grant.</param>
        /// <param name="lags">True if the sender has more changes waiting for this table.</param>
        /// <returns>
        /// The additional credit to grant to the sender, in bytes. Zero if less than a quarter of the window has been used.
        /// </returns>
        public uint Refill(int used, bool lags)
        {
            SetLag(lags);
            _credit -= used;
            long window = budget.Window(lags);
            long grant = window - _credit >= window / 4 ? window - _credit : 0;
            _credit += grant;
            return (uint)grant;
        }

        public void Dispose()
        {
            SetLag(false);
            Interlocked.Decrement(ref budget._tables);
        }

        private void SetLag(bool lags)
        {
            if (lags != _lags)
                Interlocked.Add(ref budget._lagging, lags ? 1 : -1);
            _lags = lags;
        }
    }
}
