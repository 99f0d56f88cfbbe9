using Regatta.Server.Kv.Reads;

namespace Regatta.Api.Transport;

/// <summary>
/// Limits how many potentially large reads of a port run at once. Each takes milliseconds, so reads from many connections would otherwise
/// fill the thread pool's queue and delay writes, Raft and new connections for seconds. Thread-safe.
/// </summary>
/// <remarks>
/// A reply's size is not known in advance, so it is predicted. If the port has recently served a large read, every read is assumed to be
/// large and is queued. A connection is exempt once it has made many small reads in a row.
/// </remarks>
internal sealed class LargeReadLimiter(TimeProvider time)
{
    private const long LargeReplyThresholdBytes = 256 << 10;
    private const int MinSmallReadStreak = 16;

    private static readonly TimeSpan RecentLargeReadWindow = TimeSpan.FromSeconds(1);

    private long _lastLargeReadAt;

    public ReadScheduler Scheduler { get; } = ReadScheduler.ForThisMachine();

    private bool HasRecentLargeRead =>
        Volatile.Read(ref _lastLargeReadAt) is not 0 and var readAt && time.GetElapsedTime(readAt) < RecentLargeReadWindow;

    private void RecordLargeRead() => Volatile.Write(ref _lastLargeReadAt, time.GetTimestamp());

    /// <summary>
    /// Predicts whether a connection's next read will be large, by counting its reads since the last large one. The counter is not
    /// synchronized, because a lost update is harmless.
    /// </summary>
    internal sealed class LargeReadPredictor(LargeReadLimiter limiter)
    {
        private int _smallReadStreak;

        /// <returns>True if the read might be large, and must therefore be queued instead of running immediately.</returns>
        public bool RecordReadAndPredictLarge()
        {
            if (_smallReadStreak >= MinSmallReadStreak)
                return false;
            _smallReadStreak++;
            return limiter.HasRecentLargeRead;
        }

        public void RecordReply(long bytes)
        {
            if (bytes < LargeReplyThresholdBytes)
                return;
            _smallReadStreak = 0;
            limiter.RecordLargeRead();
        }
    }
}
