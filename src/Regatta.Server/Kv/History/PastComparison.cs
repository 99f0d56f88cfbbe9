using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Options;

namespace Regatta.Server.Kv.History;

/// <summary>A key that differs between a table's current state and an earlier one, with its record in each.</summary>
/// <param name="Now">The current record, or null if the key does not exist now. Its value is empty unless values were requested.</param>
/// <param name="Then">The earlier record, or null if the key did not exist then.</param>
internal readonly record struct KeyDifference(ReadOnlyMemory<byte> Key, KeyRecord? Now, KeyRecord? Then)
{
    public long Bytes => Key.Length + (Now?.Value.Length ?? 0) + (Then?.Value.Length ?? 0);

    /// <summary>Whether the key's existence or value differs. Valid only if both records include their values.</summary>
    public bool Differs => Now is null ? Then is not null : Then is null || !Now.Value.Span.SequenceEqual(Then.Value.Span);

    /// <summary>
    /// Whether the key has a lease in either state. Such a key is never reverted: deleting it could break a held lock, and restoring it
    /// would create a lock that never expires.
    /// </summary>
    public bool IsLeased => Now is { Header.Lease: not 0 } || Then is { Header.Lease: not 0 };
}

/// <summary>The result of comparing a table with an earlier revision or another table: the keys that differ.</summary>
/// <param name="Now">The table's revision at the time of the comparison.</param>
/// <param name="Then">The earlier revision, or 0 if the table was compared with another table.</param>
/// <param name="Skipped">The number of differing keys that were left out of <c>Keys</c> because they have a lease in either state.</param>
internal sealed record PastDifference(long Now, long Then, IReadOnlyList<KeyDifference> Keys, int Skipped);

/// <summary>Selects which keys and values are included in the result of comparing a table with an earlier state.</summary>
internal enum Compared
{
    /// <summary>The keys that differ, with their earlier values. Keys that have or had a lease are left out.</summary>
    Keys,

    /// <summary>The differing keys that have no lease, with both their earlier and their current values.</summary>
    PresentValues,

    /// <summary>All differing keys, including those that have or had a lease, with their earlier values.</summary>
    LeasedKeys,
}

/// <summary>Compares a table with its earlier state, or with another table. Thread-safe.</summary>
internal sealed class PastComparison(ReadScheduler scheduler, ServerOptions options)
{
    /// <summary>Maximum number of differing keys. Reverting this many in one write blocks the table for about half a second.</summary>
    private const int MostKeys = 100_000;
    private const int PageBytes = 1 << 20;

    /// <summary>
    /// Maximum total size of the changed keys. All of them are held in memory, even those whose values turn out to be equal.
    /// </summary>
    private long MaxKeyBytes => Math.Min(128 << 20, options.HeapBytes / 12);

    /// <summary>Limits concurrent comparisons, because each keeps its differences in memory.</summary>
    private SemaphoreSlim Turns { get; } = new(2);

    /// <summary>Returns the keys that differ between the table's current state and its state at the given revision.</summary>
    /// <exception cref="ServerException">The revision is not in the changelog, or the differences exceed the limits.</exception>
    /// <exception cref="OperationCanceledException">The token was cancelled.</exception>
    public Task<PastDifference> WithRevisionAsync(ITableReader table, long revision, Compared compared, CancellationToken token) =>
        InTurnAsync(
            async () =>
            {
                using ITableView view = table.OpenView();
                if (revision > view.Revision)
                    throw ServerError.Invalid($"the table is at revision {view.Revision}, and has no revision {revision} yet")
                        .ToException();
                Differences found = new(this, compared);
                try
                {
                    PastRecords past = new(table, revision, view.Revision);
                    await scheduler.RunAsync(
                        _ =>
                        {
                            bool isDone = !past.Advance(PageBytes);
                            return past.Count > MostKeys || past.KeyBytes > MaxKeyBytes || past.Bytes > 2 * options.MaxRequestBytes
                                ? throw TooMuch(past.Count, past.KeyBytes > MaxKeyBytes ? null : 2 * options.MaxRequestBytes)
                                : isDone;
                        },
                        isLarge: true, token);
                    foreach ((ReadOnlyMemory<byte> key, KeyRecord? then) in past.Records)
                        found.Add(key, view.TryGet(key.Span, out RecordHeader header, out ReadOnlyMemory<byte> value)
                            ? new KeyRecord(key, header, value)
                            : null, then);
                }
                catch (RevisionCompactedException) when (table.Break is { Previous: > 0 } jump && jump.Skips(revision))
                {
                    throw ServerError.GivenUp(revision, jump).ToException();
                }
                catch (RevisionCompactedException e)
                {
                    throw ServerError.Precondition(
                        $"the table's content at revision {revision} is no longer available: {e.Message}; "
                        + "restore a backup under another name, and pass that name to `regatta table revert --like`").ToException();
                }

                return new PastDifference(view.Revision, revision, found.Keys, found.Skipped);
            },
            token);

    /// <inheritdoc cref="WithRevisionAsync"/>
    public Task<PastDifference> WithTableAsync(ITableReader table, ITableReader other, Compared compared, CancellationToken token) =>
        InTurnAsync(
            async () =>
            {
                using ITableView view = table.OpenView();
                using ITableView past = other.OpenView();
                Differences found = new(this, compared);
                using ViewComparison comparison = new(view, past, (now, then) => found.Add((now ?? then)!.Key, now, then));
                await scheduler.RunAsync(_ => comparison.Advance(PageBytes), isLarge: true, token);
                return new PastDifference(view.Revision, 0, found.Keys, found.Skipped);
            },
            token);

    /// <summary>
    /// The maximum total size, in bytes, of the keys and values that a comparison can return. A revert must fit into one write. Its preview
    /// gets a higher limit, because it writes nothing and also includes the current values.
    /// </summary>
    private long MostHeld(Compared compared) => compared == Compared.PresentValues ? 8 * options.MaxRequestBytes : options.MaxRequestBytes;

    /// <summary>Creates the error for an exceeded limit. <c>mostBytes</c> is null if the keys alone are too large.</summary>
    private ServerException TooMuch(long keys, long? mostBytes)
    {
        string excess = keys > MostKeys ? $"more than {MostKeys} keys have changed"
            : mostBytes is null ? $"the changed keys exceed {MaxKeyBytes >> 20} MiB"
            : $"the changes exceed {mostBytes} bytes (this limit depends on limits.max-request-bytes)";
        return ServerError.Precondition(
            "there are too many differences to compare or revert: "
                + $"{excess}; to get the earlier contents back, restore a backup").ToException();
    }

    private async Task<PastDifference> InTurnAsync(Func<Task<PastDifference>> compare, CancellationToken token)
    {
        await Turns.WaitAsync(token);
        try
        {
            return await compare();
        }
        finally
        {
            Turns.Release();
        }
    }

    /// <summary>Collects the keys that differ, and fails the comparison when they exceed the limits on count or size.</summary>
    private sealed class Differences(PastComparison comparison, Compared compared)
    {
        private long _bytes;

        public List<KeyDifference> Keys { get; } = [];

        public int Skipped { get; private set; }

        public void Add(ReadOnlyMemory<byte> key, KeyRecord? now, KeyRecord? then)
        {
            KeyDifference whole = new(key, now, then);
            if (!whole.Differs)
                return;
            if (compared != Compared.LeasedKeys && whole.IsLeased)
            {
                Skipped++;
                return;
            }

            KeyDifference found = new(
                key, compared == Compared.PresentValues || now is null ? now : new KeyRecord(key, now.Header, default), then);
            Keys.Add(found);
            if (Keys.Count > MostKeys || (_bytes += found.Bytes) > comparison.MostHeld(compared))
                throw comparison.TooMuch(Keys.Count, comparison.MostHeld(compared));
        }
    }
}
