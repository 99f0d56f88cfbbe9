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
internal sealed class LargeReads(TimeProvider time)
{
    private const long LargeBytes = 256 << 10;
    private const int ManyReads = 16;

    private static readonly TimeSpan Recent = TimeSpan.FromSeconds(1);

    private long _latest;

    public ReadScheduler Turns { get; } = ReadScheduler.ForThisMachine();

    private bool AreRecent => Volatile.Read(ref _latest) is not 0 and var latest && time.GetElapsedTime(latest) < Recent;

    private void Note() => Volatile.Write(ref _latest, time.GetTimestamp());

    /// <summary>
    /// Predicts whether a connection's next read will be large, by counting its reads since the last large one. The counter is not
    /// synchronized, because a lost update is harmless.
    /// </summary>
    internal sealed class OfConnection(LargeReads port)
    {
        private int _sinceLarge;

        /// <summary>Records the start of a read on this connection.</summary>
        /// <returns>True if the read might be large, and must therefore be queued instead of running immediately.</returns>
        public bool Begin()
        {
            if (_sinceLarge >= ManyReads)
                return false;
            _sinceLarge++;
            return port.AreRecent;
        }

        public void NoteReply(long bytes)
        {
            if (bytes < LargeBytes)
                return;
            _sinceLarge = 0;
            port.Note();
        }
    }
}
