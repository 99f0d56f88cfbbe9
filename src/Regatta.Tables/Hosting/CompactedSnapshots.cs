using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.Storage;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;
using Regatta.Tables.Snapshots;
using Regatta.Tables.State;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Makes snapshots without history and deleted keys, for nodes that are short of disk space. A table's own files stay large for days after
/// its keys are deleted, because the changelog has their values. Thread-safe.
/// </summary>
internal sealed class CompactedSnapshots(GroupContext context, StorageEnvironment environment, CancellationToken stopping)
{
    // An upper bound for the files of an empty table.
    private const long EmptyBytes = 256 << 10;

    // A measurement counts for so many times as long as it took. That bounds the cost, however many nodes keep asking.
    private const int ValidityFactor = 5;

    private readonly ConditionalWeakTable<StoredGroupState, Measurement> _measured = [];

    public SnapshotOrigin Of(StoredGroupState state, SnapshotOrigin whole) => whole with
    {
        Checkpoint = target => Copy(whole, target),
        FitsAsync = (maxBytes, token) => FitsAsync(state, maxBytes, token),
    };

    private void Copy(SnapshotOrigin whole, string target)
    {
        string source = target + ".whole";
        try
        {
            whole.Checkpoint(source);
            TableStore.CopyCompacted(source, target, environment, stopping);
        }
        catch (StorageException e)
        {
            throw new IOException(e.Message, e);
        }
        finally
        {
            TableStore.Drop(source);
        }
    }

    private async Task<bool> FitsAsync(StoredGroupState state, long maxBytes, CancellationToken cancellationToken)
    {
        // The rewrite goes level by level, so this node holds up to two more copies of the keys.
        long limit = Math.Min(maxBytes, (context.Disk.ReadFreeBytes() - context.Disk.LeastBytes) / 2) - EmptyBytes;
        if (state.Bytes <= limit)
            return true;
        // Leave a tenth for indexes and filters.
        limit -= limit / 10;
        Measurement last = _measured.GetValue(state, static _ => new Measurement());
        await last.Turn.WaitAsync(cancellationToken).ConfigureAwait(false);
        try
        {
            long began = context.Time.GetTimestamp();
            if (began >= last.ValidUntil)
            {
                last.Bytes = await Task.Run(() => LiveBytes(state.Store, limit), cancellationToken).ConfigureAwait(false);
                last.ValidUntil = began + (ValidityFactor * (context.Time.GetTimestamp() - began));
            }

            return last.Bytes <= limit;
        }
        finally
        {
            last.Turn.Release();
        }
    }

    /// <returns>The size of the table's keys and values, or null if it exceeds the limit.</returns>
    private long? LiveBytes(ITableReader table, long limit)
    {
        using ITableView view = table.OpenView();
        using ITableCursor cursor = view.Scan(KeyRange.From(default));
        long bytes = 0;
        while (bytes <= limit && cursor.MoveNext())
        {
            stopping.ThrowIfCancellationRequested();
            bytes += SizeCounter.Of(cursor.Key, cursor.Value);
        }

        return bytes <= limit ? bytes : null;
    }

    private sealed class Measurement
    {
        public SemaphoreSlim Turn { get; } = new(1);

        public long? Bytes { get; set; }

        public long ValidUntil { get; set; }
    }
}
