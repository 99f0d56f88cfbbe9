using System.Threading.Channels;
using Regatta.Protocol.Replication;
using Regatta.Server.Sites.Feed;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// Limits the bytes that a replication stream has received, and its tables have not applied yet. Credit does not: each table can get a
/// whole revision beyond it. Compressed updates count with their uncompressed size. Thread-safe.
/// </summary>
internal sealed class UpdateBacklog(long limit, TimeProvider time)
{
    // The objects of a parsed update.
    private const int UpdateBytes = 256;

    // Well below the time after which a silent stream counts as stalled.
    private static readonly TimeSpan MaxPause = TimeSpan.FromSeconds(1);

    private readonly Lock _gate = new();
    private long _bytes;

    // What is allowed beyond the limit, because tables have stalled.
    private long _extra;
    private TaskCompletionSource? _room;

    /// <summary>
    /// Pauses the stream while the backlog is full. If that lasts, it allows more, because the tables may be waiting for a later message.
    /// </summary>
    /// <returns>False if the backlog has stalled at twice its limit. The stream must end.</returns>
    public async ValueTask<bool> WaitForRoomAsync(CancellationToken cancellationToken)
    {
        Task room;
        lock (_gate)
        {
            if (_bytes <= limit)
                _extra = 0;
            if (HasRoom)
                return true;
            room = (_room = new(TaskCreationOptions.RunContinuationsAsynchronously)).Task;
        }

        await room.WaitAsync(MaxPause, time, cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        lock (_gate)
        {
            if (!HasRoom)
                _extra = _bytes - limit + (limit / 4);
            return _bytes - limit < limit;
        }
    }

    private bool HasRoom => _bytes - _extra <= limit;

    /// <summary>The updates of one subscription. Disposing it takes them out of the backlog.</summary>
    public sealed class Inbox(UpdateBacklog backlog) : IDisposable
    {
        private readonly Channel<TableUpdate> _updates = Channel.CreateUnbounded<TableUpdate>(new() { SingleReader = true });
        private long _bytes;
        private long _taken;

        public void Add(TableUpdate update)
        {
            long bytes = UpdateBytes + LinkCompression.UncompressedSize(update);
            lock (backlog._gate)
                Count(_updates.Writer.TryWrite(update) ? bytes : 0);
        }

        /// <summary>Returns the next update, or null after the last. It stays in the backlog until <see cref="ReleaseTaken"/>.</summary>
        public async ValueTask<TableUpdate?> TakeAsync(CancellationToken cancellationToken)
        {
            if (!await _updates.Reader.WaitToReadAsync(cancellationToken) || !_updates.Reader.TryRead(out TableUpdate? update))
                return null;
            _taken += UpdateBytes + LinkCompression.UncompressedSize(update);
            return update;
        }

        public void ReleaseTaken()
        {
            lock (backlog._gate)
                Count(-_taken);
            _taken = 0;
        }

        public void Complete() => _updates.Writer.TryComplete();

        public void Dispose()
        {
            Complete();
            lock (backlog._gate)
                Count(-_bytes);
        }

        private void Count(long bytes)
        {
            _bytes += bytes;
            backlog._bytes += bytes;
            if (backlog.HasRoom)
                backlog._room?.TrySetResult();
        }
    }
}
