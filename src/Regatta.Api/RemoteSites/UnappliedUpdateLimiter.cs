using System.Threading.Channels;
using Regatta.Protocol.Replication;
using Regatta.Server.Replication.Feed;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// Limits the bytes that a replication stream has received, and its tables have not applied yet. Credit does not: each table can get a
/// whole revision beyond it. Compressed updates count with their uncompressed size. Thread-safe.
/// </summary>
internal sealed class UnappliedUpdateLimiter(long maxBytes, TimeProvider time)
{
    // The objects of a parsed update.
    private const int UpdateOverheadBytes = 256;

    // Well below the time after which a silent stream counts as stalled.
    private static readonly TimeSpan MaxBackpressureWait = TimeSpan.FromSeconds(1);

    private readonly Lock _gate = new();
    private long _unappliedBytes;

    // What is allowed beyond the limit, because tables have stalled.
    private long _overLimitAllowanceBytes;
    private TaskCompletionSource? _capacityAvailable;

    /// <summary>
    /// Pauses the stream while the backlog is full. If that lasts, it allows more, because the tables may be waiting for a later message.
    /// </summary>
    /// <returns>False if the backlog has stalled at twice its limit. The stream must end.</returns>
    public async ValueTask<bool> WaitForCapacityAsync(CancellationToken cancellationToken)
    {
        Task capacityAvailable;
        lock (_gate)
        {
            if (_unappliedBytes <= maxBytes)
                _overLimitAllowanceBytes = 0;
            if (HasCapacity)
                return true;
            capacityAvailable = (_capacityAvailable = new(TaskCreationOptions.RunContinuationsAsynchronously)).Task;
        }

        await capacityAvailable.WaitAsync(MaxBackpressureWait, time, cancellationToken)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        lock (_gate)
        {
            if (!HasCapacity)
                _overLimitAllowanceBytes = _unappliedBytes - maxBytes + (maxBytes / 4);
            return _unappliedBytes - maxBytes < maxBytes;
        }
    }

    private bool HasCapacity => _unappliedBytes - _overLimitAllowanceBytes <= maxBytes;

    /// <summary>The updates of one subscription. Disposing it takes them out of the backlog.</summary>
    public sealed class SubscriptionInbox(UnappliedUpdateLimiter backlog) : IDisposable
    {
        private readonly Channel<TableUpdate> _updates = Channel.CreateUnbounded<TableUpdate>(new() { SingleReader = true });
        private long _unappliedBytes;
        private long _dequeuedUpdateBytes;

        public void Add(TableUpdate update)
        {
            long bytes = UpdateOverheadBytes + LinkCompression.UncompressedSize(update);
            lock (backlog._gate)
                AddBytes(_updates.Writer.TryWrite(update) ? bytes : 0);
        }

        /// <summary>
        /// Returns the next update, or null after the last. It stays in the backlog until <see cref="ReleaseDequeuedBytes"/>.
        /// </summary>
        public async ValueTask<TableUpdate?> TakeAsync(CancellationToken cancellationToken)
        {
            if (!await _updates.Reader.WaitToReadAsync(cancellationToken) || !_updates.Reader.TryRead(out TableUpdate? update))
                return null;
            _dequeuedUpdateBytes += UpdateOverheadBytes + LinkCompression.UncompressedSize(update);
            return update;
        }

        public void ReleaseDequeuedBytes()
        {
            lock (backlog._gate)
                AddBytes(-_dequeuedUpdateBytes);
            _dequeuedUpdateBytes = 0;
        }

        public void Complete() => _updates.Writer.TryComplete();

        public void Dispose()
        {
            Complete();
            lock (backlog._gate)
                AddBytes(-_unappliedBytes);
        }

        private void AddBytes(long bytes)
        {
            _unappliedBytes += bytes;
            backlog._unappliedBytes += bytes;
            if (backlog.HasCapacity)
                backlog._capacityAvailable?.TrySetResult();
        }
    }
}
