using Regatta.Protocol.Replication;
using Regatta.Server;
using Regatta.Server.Sites.Feed;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// Keeps the parts of each table's large batch that had arrived when its subscription ended, so that the next one needs only the rest.
/// Thread-safe.
/// </summary>
internal sealed class PartialBatches(TimeProvider time)
{
    // No next subscription comes if the table was deleted, or if another node pulls it now.
    private static readonly TimeSpan Ttl = TimeSpan.FromMinutes(5);

    private readonly Dictionary<string, (PartialBatch Batch, ITimer Expiry)> _byTable = [];

    /// <summary>Removes and returns what was kept for a table. The result is empty if there is nothing.</summary>
    public PartialBatch Take(string table)
    {
        lock (_byTable)
        {
            if (!_byTable.Remove(table, out var kept))
                return new PartialBatch();
            kept.Expiry.Dispose();
            return kept.Batch;
        }
    }

    public void Keep(string table, PartialBatch batch)
    {
        lock (_byTable)
        {
            if (!batch.IsEmpty && !_byTable.ContainsKey(table))
                _byTable[table] = (batch, time.CreateTimer(_ => Take(table), null, Ttl, Timeout.InfiniteTimeSpan));
        }
    }
}

/// <summary>Joins the parts in which a subscription receives its large batches. Not thread-safe.</summary>
internal sealed class PartialBatch
{
    private byte[] _bytes = [];
    private int _length;

    public bool IsEmpty => _length == 0;

    /// <summary>Describes the bytes that have arrived to the sender. Null if there are none.</summary>
    public BatchPrefix? Prefix() => IsEmpty ? null : SplitBatch.PrefixOf(_bytes.AsSpan(0, _length));

    /// <summary>Takes the part out of an update, if it has one. The last such update gets the whole batch as its commands.</summary>
    /// <returns>False if more parts are to come.</returns>
    /// <exception cref="InvalidDataException">The part does not continue the batch, or the batch is too large.</exception>
    public bool Join(TableUpdate update, int maxBytes)
    {
        if (update.Part is { } part)
        {
            if ((part.Offset != 0 && part.Offset != _length) || part.Offset + part.Data.Length > part.TotalBytes
                || part.TotalBytes > maxBytes)
            {
                throw new InvalidDataException(
                    $"the leader site sent an invalid part of a batch: {part.Data.Length} of {part.TotalBytes} bytes at {part.Offset}");
            }

            // Grow with the bytes that have arrived, not to the size that the sender claims.
            long end = part.Offset + part.Data.Length;
            Array.Resize(ref _bytes, (int)Math.Min(part.TotalBytes, end <= _bytes.Length ? _bytes.Length : 4 * end));
            part.Data.CopyTo(_bytes, (int)part.Offset);
            (_length, update.Part) = ((int)part.Offset + part.Data.Length, null);
            if (_length < part.TotalBytes)
                return false;
            update.Commands = WireBytes.Bytes(_bytes);
        }

        if (!update.Commands.IsEmpty || update.State?.ErrorResponse is not null)
            (_bytes, _length) = ([], 0);
        return true;
    }
}
