using Regatta.Protocol.Replication;
using Regatta.Server;
using Regatta.Server.Replication.Feed;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// Keeps the parts of each table's large batch that had arrived when its subscription ended, so that the next one needs only the rest.
/// Thread-safe.
/// </summary>
internal sealed class PartialBatchCache(TimeProvider time)
{
    // No next subscription comes if the table was deleted, or if another node pulls it now.
    private static readonly TimeSpan Ttl = TimeSpan.FromMinutes(5);

    private readonly Dictionary<string, (BatchReassembler Batch, ITimer Expiry)> _byTable = [];

    public BatchReassembler Take(string table)
    {
        lock (_byTable)
        {
            if (!_byTable.Remove(table, out var entry))
                return new BatchReassembler();
            entry.Expiry.Dispose();
            return entry.Batch;
        }
    }

    public void Store(string table, BatchReassembler batch)
    {
        lock (_byTable)
        {
            if (!batch.IsEmpty && !_byTable.ContainsKey(table))
                _byTable[table] = (batch, time.CreateTimer(_ => Take(table), null, Ttl, Timeout.InfiniteTimeSpan));
        }
    }
}

/// <summary>Joins the parts in which a subscription receives its large batches. Not thread-safe.</summary>
internal sealed class BatchReassembler
{
    private byte[] _assemblyBuffer = [];
    private int _receivedBytes;

    public bool IsEmpty => _receivedBytes == 0;

    public BatchPrefix? DescribeReceivedPrefix() =>
        IsEmpty ? null : SplitBatch.FingerprintPrefix(_assemblyBuffer.AsSpan(0, _receivedBytes));

    /// <summary>Takes the part out of an update, if it has one. The last such update gets the whole batch as its commands.</summary>
    /// <returns>False if more parts are to come.</returns>
    /// <exception cref="InvalidDataException">The part does not continue the batch, or the batch is too large.</exception>
    public bool TryAssemble(TableUpdate update, int maxBytes)
    {
        if (update.Part is { } part)
        {
            if (part.TotalBytes > maxBytes)
            {
                throw new InvalidDataException(
                    $"a batch of changes is too large to replicate ({part.TotalBytes} bytes; the limit is {maxBytes}); "
                    + "raise replication.max-recv-message-size-bytes at this site");
            }

            if ((part.Offset != 0 && part.Offset != _receivedBytes) || part.Offset + part.Data.Length > part.TotalBytes)
            {
                throw new InvalidDataException(
                    $"the leader site sent an invalid part of a batch: {part.Data.Length} of {part.TotalBytes} bytes at {part.Offset}");
            }

            // Grow with the bytes that have arrived, not to the size that the sender claims.
            long end = part.Offset + part.Data.Length;
            Array.Resize(
                ref _assemblyBuffer, (int)Math.Min(part.TotalBytes, end <= _assemblyBuffer.Length ? _assemblyBuffer.Length : 4 * end));
            part.Data.CopyTo(_assemblyBuffer, (int)part.Offset);
            (_receivedBytes, update.Part) = ((int)part.Offset + part.Data.Length, null);
            if (_receivedBytes < part.TotalBytes)
                return false;
            update.Commands = WireBytes.Wrap(_assemblyBuffer);
        }

        if (!update.Commands.IsEmpty || update.State?.ErrorResponse is not null)
            (_assemblyBuffer, _receivedBytes) = ([], 0);
        return true;
    }
}
