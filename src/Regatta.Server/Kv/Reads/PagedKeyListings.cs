using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Watches;
using Regatta.Server.Options;
using Regatta.Server.Replication.Routing;

namespace Regatta.Server.Kv.Reads;

/// <summary>A point in the history of one incarnation of a table, from which a watch can continue at any node of any site.</summary>
/// <param name="Epoch">The <see cref="ReplyHeader.ForcedEpoch"/> of the revision before the start.</param>
internal sealed record WatchResumePoint(Incarnation Incarnation, long Epoch, WatchStart Start)
{
    public ClientPosition Position => Start.ToPosition(Epoch, Incarnation);
}

/// <param name="WatchOrigin">Where a watch must start in order to see every change made since the first page was read.</param>
internal sealed record ListCursor(WatchResumePoint WatchOrigin, ReadOnlyMemory<byte> LastKey);

/// <summary>
/// Lists the keys with a prefix, one page per call. The node keeps no state between calls, so later pages can come from a newer revision
/// than the first page, but never from an older one. A watch that starts just after the first page's revision therefore misses no change.
/// Thread-safe.
/// </summary>
internal sealed class PagedKeyListings(
    ServedTables tables, TableCatalogue catalogue, SessionConsistency sessions, IReadSources sources, ServerOptions options)
{
    private static readonly ServerError HistoryChangedError =
        new(ErrorKind.Compacted,
            "the listing cannot continue, because the table was replaced or had a history break; start again at the first page");

    /// <param name="cursor">The cursor from the previous page, or null for the first page.</param>
    public (KeyRange Keys, FreshnessRequirement Requirement) PlanNextPage(
        ByteString table, ReadOnlyMemory<byte> prefix, FreshnessRequirement requirement, ListCursor? cursor)
    {
        KeyRange keys = KeyRange.WithPrefix(prefix);
        if (cursor is null)
            return (keys, requirement);
        if (!keys.Contains(cursor.LastKey.Span))
            throw ServerError.Invalid(
                "the cursor does not match the requested prefix; send the same prefix with every page").ToException();
        ServedTable? served = tables.FindReplaced(table) ?? tables.Find(table);
        if (served is not null && MustRestart(sources.GetReadSource(served), cursor.WatchOrigin))
            throw HistoryChangedError.ToException();
        ReadRedirect? redirect = sources.FindRedirect(tables.Find(table));
        if (redirect is not null && redirect.IsForeignRevision(cursor.WatchOrigin.Start.Revision - 1))
            throw new ServerException(ErrorKind.Compacted,
                $"the listing cannot continue: its earlier pages came from {redirect.ForeignOrigin}; start again at the first page");
        ReadOnlyMemory<byte> successor = GetSuccessor(cursor.LastKey, options.LimitsOf(table.DecodeName()).MaxKeyBytes);
        return (keys.StartingAt(successor), requirement with
        {
            MinRevision = Math.Max(requirement.MinRevision, cursor.WatchOrigin.Start.Revision - 1),
        });
    }

    /// <summary>Returns the point just after a read's revision. Null if the table has been deleted since.</summary>
    public WatchResumePoint? FindWatchOrigin(ByteString table, in ReplyHeader read)
    {
        if (sessions.IncarnationOf(table, read) is not { } incarnation)
            return null;
        return new WatchResumePoint(incarnation, read.ForcedEpoch, new WatchStart(read.Revision + 1, EventsToSkip: 0, Chain: null));
    }

    /// <summary>Returns a listing's origin: the point just after its first page's revision, from which a watch misses no change.</summary>
    /// <exception cref="ServerException">The earlier pages are from another incarnation or history of the table.</exception>
    public WatchResumePoint GetWatchOrigin(ByteString table, in ReplyHeader page, ListCursor? cursor)
    {
        WatchResumePoint current = FindWatchOrigin(table, page) ?? throw ServerError.TableNotFound(table.DecodeName()).ToException();
        WatchResumePoint origin = cursor?.WatchOrigin ?? current;
        if (origin.Incarnation == current.Incarnation && origin.Epoch == current.Epoch)
            return origin;
        ServedTable? served = tables.Find(table);
        bool isLaterEpochOfThisNode = origin.Epoch < current.Epoch && served?.ForcedEpoch == current.Epoch;
        if (isLaterEpochOfThisNode && origin.Incarnation == current.Incarnation && catalogue.HasSurvivedPromotion(served!, origin.Position))
            return origin;
        throw HistoryChangedError.ToException();
    }

    /// <summary>
    /// Whether a watch on this node can still deliver every change made since the client read the first page of a listing. Returns false if
    /// in doubt.
    /// </summary>
    public bool CanResume(ByteString table, WatchResumePoint origin)
    {
        if (tables.Find(table) is not { } served || served.Incarnation != origin.Incarnation || served.ForcedEpoch != origin.Epoch)
            return false;
        ITableReader source = sources.GetReadSource(served).Group.Reader;
        long listedRevision = origin.Start.Revision - 1;
        return listedRevision >= Math.Max(source.Break.Revision, source.CompactRevision)
            && source.RevisionScheme.OwnsRevision(listedRevision)
            && Math.Max(listedRevision, 1) >= source.ReadChainHash(source.Revision).OldestRevision;
    }

    /// <summary>The next key is the key plus a zero byte. If that would exceed the key size limit, it is the incremented key.</summary>
    private static ReadOnlyMemory<byte> GetSuccessor(ReadOnlyMemory<byte> key, long maxKeyBytes)
    {
        if (key.Length == maxKeyBytes)
            return KeyRange.WithPrefix(key).End;
        return (byte[])[.. key.Span, 0];
    }

    /// <summary>
    /// Whether a listing that began at this point must start over, because the point comes from another deployment, or a history break
    /// may have discarded it. Waiting for this node to catch up would not help.
    /// </summary>
    private bool MustRestart(ServedTable table, WatchResumePoint point)
    {
        if (table.Incarnation.History != point.Incarnation.History)
            return true;
        bool isBeforeBreak = point.Epoch < table.ForcedEpoch || point.Start.Revision < table.Group.Reader.Break.Revision;
        return isBeforeBreak && !catalogue.HasSurvivedPromotion(table, point.Position);
    }
}
