using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Options;

namespace Regatta.Server.Kv.History;

/// <param name="Current">Null if the key does not exist now. Its value is empty unless values were requested.</param>
/// <param name="Earlier">The earlier record, or null if the key did not exist then.</param>
internal readonly record struct KeyDifference(ReadOnlyMemory<byte> Key, KeyRecord? Current, KeyRecord? Earlier)
{
    public long KeyAndValueBytes => Key.Length + (Current?.Value.Length ?? 0) + (Earlier?.Value.Length ?? 0);

    /// <summary>Whether the key's existence or value differs. Valid only if both records include their values.</summary>
    public bool Differs => Current is null ? Earlier is not null : Earlier is null || !Current.Value.Span.SequenceEqual(Earlier.Value.Span);

    /// <summary>
    /// Whether the key has a lease in either state. Such a key is never reverted: deleting it could break a held lock, and restoring it
    /// would create a lock that never expires.
    /// </summary>
    public bool IsLeased => Current is { Header.LeaseId: not 0 } || Earlier is { Header.LeaseId: not 0 };
}

/// <param name="CurrentRevision">The table's revision at the time of the comparison.</param>
/// <param name="EarlierRevision">The earlier revision, or 0 if the table was compared with another table.</param>
/// <param name="SkippedLeasedKeyCount">The differing keys that were left out because they have a lease in either state.</param>
internal sealed record TableDifference(
    long CurrentRevision, long EarlierRevision, IReadOnlyList<KeyDifference> Keys, int SkippedLeasedKeyCount);

internal enum ComparisonMode
{
    /// <summary>The keys that differ, with their earlier values. Keys that have or had a lease are left out.</summary>
    UnleasedKeys,

    /// <summary>The differing keys that have no lease, with both their earlier and their current values.</summary>
    WithCurrentValues,

    /// <summary>All differing keys, including those that have or had a lease, with their earlier values.</summary>
    WithLeasedKeys,
}

/// <summary>Compares a table with its earlier state, or with another table. Thread-safe.</summary>
internal sealed class TableDiffer(ReadScheduler scheduler, ServerOptions options)
{
    /// <summary>Maximum number of differing keys. Reverting this many in one write blocks the table for about half a second.</summary>
    private const int MaxDifferingKeys = 100_000;
    private const int PageBytes = 1 << 20;

    /// <summary>All changed keys are held in memory, even those whose values turn out to be equal.</summary>
    private long MaxTotalKeyBytes => Math.Min(128 << 20, options.HeapBytes / 12);

    /// <summary>Limits concurrent comparisons, because each keeps its differences in memory.</summary>
    private SemaphoreSlim ConcurrencySlots { get; } = new(2);

    /// <summary>Returns the keys with a prefix that differ between the table's current state and its state at a revision.</summary>
    /// <exception cref="ServerException">The revision is not in the changelog, or the differences exceed the limits.</exception>
    /// <exception cref="OperationCanceledException">The token was cancelled.</exception>
    public Task<TableDifference> CompareToRevisionAsync(
        ITableReader table, long revision, ReadOnlyMemory<byte> prefix, ComparisonMode mode, CancellationToken token) =>
        RunThrottledAsync(
            async () =>
            {
                using ITableView view = table.OpenView();
                if (revision > view.Revision)
                    throw ServerError.Invalid($"the table is at revision {view.Revision}, and has no revision {revision} yet")
                        .ToException();
                DifferenceCollector differences = new(this, mode);
                try
                {
                    PastRecordReconstructor past = new(table, revision, view.Revision) { Prefix = prefix };
                    await scheduler.RunAsync(
                        _ =>
                        {
                            bool isDone = !past.TryReadMore(PageBytes);
                            if (past.ChangedKeyCount > MaxDifferingKeys || past.KeyBytes > MaxTotalKeyBytes
                                || past.ValueBytes > 2 * options.MaxRequestBytes)
                            {
                                throw LimitExceededError(
                                    past.ChangedKeyCount, past.KeyBytes > MaxTotalKeyBytes ? null : 2 * options.MaxRequestBytes);
                            }

                            return isDone;
                        },
                        isLarge: true, token);
                    foreach ((ReadOnlyMemory<byte> key, KeyRecord? earlier) in past.Records)
                    {
                        bool exists = view.TryGet(key.Span, out RecordHeader header, out ReadOnlyMemory<byte> value);
                        differences.Add(key, exists ? new KeyRecord(key, header, value) : null, earlier);
                    }
                }
                catch (RevisionCompactedException)
                    when (table.Break is { RevisionBeforeBreak: > 0 } historyBreak && historyBreak.Skips(revision))
                {
                    throw ServerError.RevisionDiscarded(revision, historyBreak).ToException();
                }
                catch (RevisionCompactedException e)
                {
                    throw ServerError.FailedPrecondition(
                        $"the table's content at revision {revision} is no longer available: {e.Message}; "
                        + "restore a backup under another name, and pass that name to `regatta table revert --like`").ToException();
                }

                return new TableDifference(view.Revision, revision, differences.Differences, differences.SkippedLeasedKeyCount);
            },
            token);

    /// <inheritdoc cref="CompareToRevisionAsync"/>
    public Task<TableDifference> CompareToTableAsync(
        ITableReader table, ITableReader other, ReadOnlyMemory<byte> prefix, ComparisonMode mode, CancellationToken token) =>
        RunThrottledAsync(
            async () =>
            {
                using ITableView view = table.OpenView();
                using ITableView past = other.OpenView();
                DifferenceCollector differences = new(this, mode);
                using ViewComparison comparison = new(
                    view, past, KeyRange.WithPrefix(prefix),
                    (current, earlier) => differences.Add((current ?? earlier)!.Key, current, earlier));
                await scheduler.RunAsync(_ => comparison.Advance(PageBytes), isLarge: true, token);
                return new TableDifference(view.Revision, 0, differences.Differences, differences.SkippedLeasedKeyCount);
            },
            token);

    /// <summary>
    /// The maximum total size, in bytes, of the keys and values that a comparison can return. A revert must fit into one write. Its preview
    /// gets a higher limit, because it writes nothing and also includes the current values.
    /// </summary>
    private long MaxResultBytes(ComparisonMode mode) =>
        mode == ComparisonMode.WithCurrentValues ? 8 * options.MaxRequestBytes : options.MaxRequestBytes;

    private ServerException LimitExceededError(long keyCount, long? maxBytes)
    {
        string excess;
        if (keyCount > MaxDifferingKeys)
            excess = $"more than {MaxDifferingKeys} keys have changed";
        else if (maxBytes is null)
            excess = $"the changed keys exceed {MaxTotalKeyBytes >> 20} MiB";
        else
            excess = $"the changes exceed {maxBytes} bytes (this limit depends on limits.max-request-bytes)";
        return ServerError.FailedPrecondition(
            "there are too many differences to compare or revert: "
                + $"{excess}; to get the earlier contents back, restore a backup").ToException();
    }

    private async Task<TableDifference> RunThrottledAsync(Func<Task<TableDifference>> compare, CancellationToken token)
    {
        await ConcurrencySlots.WaitAsync(token);
        try
        {
            return await compare();
        }
        finally
        {
            ConcurrencySlots.Release();
        }
    }

    private sealed class DifferenceCollector(TableDiffer comparison, ComparisonMode mode)
    {
        private long _bytes;

        public List<KeyDifference> Differences { get; } = [];

        public int SkippedLeasedKeyCount { get; private set; }

        public void Add(ReadOnlyMemory<byte> key, KeyRecord? current, KeyRecord? earlier)
        {
            KeyDifference withValues = new(key, current, earlier);
            if (!withValues.Differs)
                return;
            if (mode != ComparisonMode.WithLeasedKeys && withValues.IsLeased)
            {
                SkippedLeasedKeyCount++;
                return;
            }

            KeyDifference difference = new(
                key, mode == ComparisonMode.WithCurrentValues || current is null ? current : new KeyRecord(key, current.Header, default),
                earlier);
            Differences.Add(difference);
            if (Differences.Count > MaxDifferingKeys || (_bytes += difference.KeyAndValueBytes) > comparison.MaxResultBytes(mode))
                throw comparison.LimitExceededError(Differences.Count, comparison.MaxResultBytes(mode));
        }
    }
}
