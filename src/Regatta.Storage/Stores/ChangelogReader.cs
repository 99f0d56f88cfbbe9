using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>
/// Reads a table's changelog in revision order, in batches of limited size. Holds no resources between reads. An instance is not
/// thread-safe, but any number of instances can read concurrently with writes and compaction.
/// </summary>
/// <param name="from">The first revision to read, 1 or more. It can be a future revision.</param>
public sealed class ChangelogReader(TableStore store, long from, ChangeParts parts) : IChangeReader
{
    /// <summary>
    /// A read skips the records that <c>parts</c> does not select. After skipping more than this many bytes, it ends as soon as it has a
    /// record to return.
    /// </summary>
    private const long MaxSkippedBytes = 4 << 20;

    private static readonly ChangelogRead.CaughtUp UpToDate = new();

    // The position of the next record to read. That record exists unless it was compacted or has not been written yet.
    private long _nextRevision = from >= 1 ? from : throw new ArgumentOutOfRangeException(nameof(from), from, "must be 1 or more");
    private int _nextPart;

    public long UnreadBytes => store.ChangelogBytesAfter(_nextRevision - 1);

    /// <summary>Whether a record that is stored in pieces is cut off after the first one. That has the chain hash.</summary>
    internal bool ReadsFirstPieceOnly { get; init; }

    /// <inheritdoc/>
    /// <exception cref="StorageCorruptionException">A record is damaged, or is missing although it was not compacted.</exception>
    public ChangelogRead Read(int maxBytes)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(maxBytes, 1);
        using DatabasePin pin = store.Database.Pin();
        long lastRevision = store.Revision;
        if (_nextRevision > lastRevision) return UpToDate;
        if (_nextRevision < store.ChangelogFloor) return new ChangelogRead.Compacted(store.ChangelogFloor);
        ImmutableArray<StoredChange>.Builder items = ImmutableArray.CreateBuilder<StoredChange>();
        Collect(lastRevision, maxBytes, items);
        if (items.Count > 0) return new ChangelogRead.Records(items.DrainToImmutable());
        if (_nextRevision > lastRevision) return UpToDate;

        // The next record is missing: it was compacted since the check above, or it is lost.
        if (_nextRevision < store.ChangelogFloor) return new ChangelogRead.Compacted(store.ChangelogFloor);
        throw RocksError.Corrupt(
            store.Directory,
            $"the changelog is missing revision {_nextRevision} part {_nextPart}, "
                + $"although its oldest is {store.ChangelogFloor} and its newest {lastRevision}");
    }

    /// <summary>
    /// Reads changelog records into <c>items</c>. Stops at the byte limit, after revision <c>lastRevision</c>, or at a missing record.
    /// </summary>
    private void Collect(long lastRevision, int maxBytes, ImmutableArray<StoredChange>.Builder items)
    {
        using FamilyIterator records = Scan(lastRevision);
        (long Revision, int Part) expected = (_nextRevision, _nextPart);
        bool hasRead = false;
        long bytes = 0;
        long skippedBytes = 0;
        while (records.MoveNext())
        {
            store.Database.ThrowIfClosing();
            if (!ChangelogRecord.StartsRecord(records.Key)) continue;
            ChangelogEntry entry = new(store.Database, records);
            (long Revision, int Part) position = entry.Position;

            // Check that no record is missing. A revision is stored as an unknown number of parts, so accept either its next part or the
            // first part of the next revision.
            long next = hasRead ? expected.Revision + 1 : expected.Revision;
            bool isExpected = position == expected || (hasRead && position == (next, 0));
            bool isContiguous = isExpected || (position.Part == 0 && entry.ReadPreviousRevision() < next);
            if (!isContiguous)
            {
                if (hasRead) (_nextRevision, _nextPart) = expected;
                return;
            }

            bool isIncluded = entry.Matches(parts);
            bool withValues = isIncluded && parts != ChangeParts.AllWithoutLargeValues;
            bytes += isIncluded ? entry.GetLength(withValues) : 0;
            skippedBytes += isIncluded ? 0 : entry.GetLength(withValues);
            bool isFull = items.Count > 0 && ((isIncluded && bytes > maxBytes) || skippedBytes > MaxSkippedBytes);
            if (isFull || (isIncluded && !TryAdd(entry, withValues, items)))
            {
                (_nextRevision, _nextPart) = position;
                return;
            }

            expected = (position.Revision, position.Part + 1);
            hasRead = true;
        }

        // Resume at the next revision. The last one read cannot gain more records, because revisions are written atomically.
        if (hasRead) (_nextRevision, _nextPart) = (expected.Revision + 1, 0);
    }

    private bool TryAdd(in ChangelogEntry entry, bool withValues, ImmutableArray<StoredChange>.Builder items)
    {
        if ((ReadsFirstPieceOnly ? (ReadOnlyMemory<byte>)entry.Start.ToArray() : entry.Read(withValues)) is not { } record) return false;
        items.Add(new StoredChange(entry.Position.Revision, entry.Position.Part, record));
        return true;
    }

    private FamilyIterator Scan(long lastRevision)
    {
        Span<byte> start = stackalloc byte[ChangelogRecord.KeyBytes];
        Span<byte> end = stackalloc byte[ChangelogRecord.KeyBytes];
        ChangelogRecord.EncodeKey(start, _nextRevision, _nextPart);
        ChangelogRecord.EncodeKey(end, lastRevision + 1, 0);
        return new FamilyIterator(store.Database, Family.Changelog, 0, start, end, bounded: true);
    }
}
