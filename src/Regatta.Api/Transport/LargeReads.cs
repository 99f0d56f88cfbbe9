using Regatta.Server.Kv.Reads;

namespace Regatta.Api.Transport;

/// <summary>
/// Makes the reads of a port take turns if they may be large. Such a read takes milliseconds. Without turns, those of many connections
/// would fill the thread pool's queue, and delay writes, Raft and new connections for seconds. Thread-safe.
/// </summary>
/// <remarks>
/// A reply's size is not known before the read. So while the port serves large reads, only a connection that has made many small reads
/// since its last large one needs no turn.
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

    /// <summary>Predicts the size of one connection's reads. Concurrent calls may lose a count, which does no harm.</summary>
    internal sealed class OfConnection(LargeReads port)
    {
        private int _sinceLarge;

        /// <returns>Whether this read must wait for a turn.</returns>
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
