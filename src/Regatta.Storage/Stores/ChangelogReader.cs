using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Core.Changes;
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
    private const long MostSkipped = 4 << 20;

    private static readonly ChangelogRead.CaughtUp UpToDate = new();

    // The position of the next record to read. That record exists unless it was compacted or has not been written yet.
    private long _revision = from >= 1 ? from : throw new ArgumentOutOfRangeException(nameof(from), from, "must be 1 or more");
    private int _part;

    public long BytesLeft => store.ChangelogBytesAfter(_revision - 1);

    /// <inheritdoc/>
    /// <exception cref="StorageCorruptionException">A record is damaged, or is missing although it was not compacted.</exception>
    public ChangelogRead Read(int maxBytes)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(maxBytes, 1);
        using DatabaseLease lease = store.Database.Lease();
        long newest = store.Revision;
        if (_revision > newest) return UpToDate;
        if (_revision < store.ChangelogFloor) return new ChangelogRead.Compacted(store.ChangelogFloor);
        ImmutableArray<StoredChange>.Builder items = ImmutableArray.CreateBuilder<StoredChange>();
        Collect(newest, maxBytes, items);
        if (items.Count > 0) return new ChangelogRead.Records(items.DrainToImmutable());
        if (_revision > newest) return UpToDate;

        // The next record is missing: it was compacted since the check above, or it is lost.
        if (_revision < store.ChangelogFloor) return new ChangelogRead.Compacted(store.ChangelogFloor);
        throw RocksError.Corrupt(
            store.Directory,
            $"the changelog is missing revision {_revision} part {_part}, "
                + $"although its oldest is {store.ChangelogFloor} and its newest {newest}");
    }

    /// <summary>
    /// Reads changelog records into <c>items</c>. Stops at the byte limit, after revision <c>newest</c>, or at a missing record.
    /// </summary>
    private void Collect(long newest, int maxBytes, ImmutableArray<StoredChange>.Builder items)
    {
        using FamilyIterator records = Scan(newest);
        (long Revision, int Part) expected = (_revision, _part);
        bool any = false;
        long bytes = 0;
        long skipped = 0;
        while (records.MoveNext())
        {
            store.Database.ThrowIfEnding();
            (long Revision, int Part) at = ChangelogRecord.DecodeKey(records.Key, store.Directory);
            // Check that no record is missing. A revision is stored as an unknown number of parts, so accept either its next part or the
            // first part of the next revision.
            long next = any ? expected.Revision + 1 : expected.Revision;
            ReadOnlySpan<byte> record = ChangelogRecord.Decode(records.Value, records.Key, store.Directory);
            bool follows = at == expected || (any && at == (next, 0)) || (at.Part == 0 && ChangeCodec.ReadPrevious(record) < next);
            if (!follows)
            {
                if (any) (_revision, _part) = expected;
                return;
            }

            bool isWanted = ChangeCodec.IsWanted(at.Part, record, parts);
            bytes += isWanted ? record.Length : 0;
            skipped += isWanted ? 0 : record.Length;
            if (items.Count > 0 && ((isWanted && bytes > maxBytes) || skipped > MostSkipped))
            {
                (_revision, _part) = at;
                return;
            }

            if (isWanted) items.Add(new StoredChange(at.Revision, at.Part, record.ToArray()));
            expected = (at.Revision, at.Part + 1);
            any = true;
        }

        // Resume at the next revision. The last one read cannot gain more records, because revisions are written atomically.
        if (any) (_revision, _part) = (expected.Revision + 1, 0);
    }

    private FamilyIterator Scan(long newest)
    {
        Span<byte> start = stackalloc byte[ChangelogRecord.KeyBytes];
        Span<byte> end = stackalloc byte[ChangelogRecord.KeyBytes];
        ChangelogRecord.EncodeKey(start, _revision, _part);
        ChangelogRecord.EncodeKey(end, newest + 1, 0);
        return new FamilyIterator(store.Database, Family.Changelog, 0, start, end, bounded: true);
    }
}
