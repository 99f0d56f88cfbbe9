namespace Regatta.Server.Kv.Reads;

/// <summary>
/// Limits the memory of the records that unfinished reads have collected. Above the limit only one read continues at a time, so they hold
/// about the limit plus one result. Thread-safe.
/// </summary>
internal sealed class PartialResults(long limit)
{
    private long _bytes;

    private long Limit => limit;

    private SemaphoreSlim Overdraft { get; } = new(1);

    /// <summary>The share of one read: what its time slices have allocated. Not thread-safe.</summary>
    public sealed class Read(PartialResults all) : IDisposable
    {
        private long _bytes;
        private bool _hasOverdraft;

        public bool MustWait => !_hasOverdraft && Volatile.Read(ref all._bytes) > all.Limit;

        public async Task WaitAsync(CancellationToken cancellationToken)
        {
            await all.Overdraft.WaitAsync(cancellationToken);
            _hasOverdraft = true;
        }

        public bool Advance(Func<long, bool> advance, long units)
        {
            long before = GC.GetAllocatedBytesForCurrentThread();
            if (advance(units))
                return true;
            // One read alone never exceeds the limit. Otherwise the garbage of a long scan would hold up all others.
            long more = Math.Min(GC.GetAllocatedBytesForCurrentThread() - before, (all.Limit / 4 * 3) - _bytes);
            _bytes += more;
            Interlocked.Add(ref all._bytes, more);
            return false;
        }

        public void Discard()
        {
            if (_bytes > 0)
                Interlocked.Add(ref all._bytes, -_bytes);
            _bytes = 0;
        }

        public void Dispose()
        {
            Discard();
            if (_hasOverdraft)
                all.Overdraft.Release();
        }
    }
}
