using System.Collections.Concurrent;
using System.Runtime.CompilerServices;
using System.Threading.Channels;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Events;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Replication.Staleness;
using Regatta.Storage;
using Regatta.Tables;

namespace Regatta.Server.Kv.Watches;

/// <summary>Opens, authorizes and limits this node's watches, with one <c>TableWatches</c> per watched table. Thread-safe.</summary>
internal sealed class WatchHub(
    ServedTables tables, IReadSources sources, IEnumerable<IReadObserver> observers, Authorizer access, TableCatalogue catalogue,
    SiteLeadership leadership, ReadFreshnessGate freshness, WatchStartCheck startCheck, CatchUpOptions catchUp, ServerOptions options,
    OpenWatchStreams streams, TimeProvider time)
    : IAsyncDisposable
{
    public const string ReadAgainHint = "read the table again, then watch from that read's revision + 1";

    // Not keyed by group id: if a recovery undoes a table's deletion, a new group is opened under the same id.
    private readonly ConcurrentDictionary<ITableGroup, TableWatches> _watchesByGroup = new();
    private readonly WatchLimit _watchLimiter = new(options.MaxWatches, options.HeapBytes);

    public WatchLimit Limit => _watchLimiter;

    /// <summary>The maximum total size, in bytes, of one revision's events when they must be sent in a single message.</summary>
    public long MaxRevisionBytes => Math.Min(256 << 20, options.HeapBytes / 12);

    public CatchUpOptions CatchUp => catchUp;

    public WatchBufferBudget BufferBudget { get; } = new(options.HeapBytes / 6);

    /// <summary>Limits concurrent changelog reads. Each loads a whole revision before memory can be reserved for it.</summary>
    public SemaphoreSlim ChangelogReadSlots { get; } = new((int)Math.Max(2, options.HeapBytes / (64 << 20)));

    /// <summary>
    /// Serves a watch stream until it is cancelled, receiving fails, or the client has finished sending and all its watches have ended.
    /// </summary>
    public async Task RunAsync(Call call, IWatchConnection client, CancellationToken cancellationToken)
    {
        tables.ThrowIfClosed();
        using WatchStream stream = new(this, call, client, time);
        streams.Add(stream);
        try
        {
            await stream.RunAsync(options.ApiProgressInterval, cancellationToken);
        }
        finally
        {
            streams.Remove(stream);
        }
    }

    /// <summary>Returns a table's newest revision, and the revision up to which clients have compacted it.</summary>
    public (ReplyHeader Newest, long Compacted) GetRevisionBounds(ByteString name)
    {
        ServedTable table = tables.FindReplaced(name) ?? tables.Get(name);
        ITableReader source = sources.GetReadSource(table).Group.Reader;
        long compacted = source.CompactRevision;
        // A history break and an aborted release mark all earlier revisions as compacted. Do not report that, or the caller would also
        // refuse watches that have missed nothing. Each watch checks its own position instead.
        bool isByClient = source.MinWatchRevision == 0 && compacted != source.Break.Revision;
        return (sources.LatestHeader(table), isByClient ? compacted : 0);
    }

    /// <summary>Checks a request before <see cref="Open"/>. Waits if the client is ahead of this node.</summary>
    /// <returns>The message that refuses the watch, or null if it may open.</returns>
    /// <exception cref="ServerException">The request is invalid or not allowed, or this node lacks what the client has seen.</exception>
    public ValueTask<WatchMessage.Ended?> AdmitAsync(Call call, WatchCommand.Create request)
    {
        RequestValidation.ThrowIfMalformed(request.Table, new RangeQuery(request.Keys.Range, 0, KeysOnly: false, CountOnly: false));
        RequestValidation.ThrowIfOverLimits(request.Keys.Range, options.LimitsOf(request.Table.DecodeName()));
        access.Authorize(call, GetRequiredAccess(request));
        return startCheck.RunAsync(call, request);
    }

    /// <summary>Opens a watch that <see cref="AdmitAsync"/> has admitted. The caller must start it, and close it when done.</summary>
    /// <exception cref="ServerException">The request is over the watch limit, or the table is unavailable.</exception>
    public OpenWatch Open(Call call, WatchCommand.Create request, Action<OpenWatch> onReady)
    {
        if (MayArriveLater(request))
            throw ServerError.Unavailable(
                "cannot start the watch: the table does not exist, or has not reached this node yet; check the table name and try again")
                .ToException();
        ServedTable table = FindReplacedTable(request) ?? tables.Get(request.Table);
        ReadRedirect? redirect = sources.FindRedirect(table);
        ServedTable source = redirect?.Target ?? table;
        if (source.Group.UnavailableReason is { } reason)
            throw ServerError.Unavailable(
                $"table '{source.Name}' is temporarily unavailable on this node: {reason}; try again, or use another node").ToException();
        // Skip the incarnation check for a watch that a history break ends anyway, with a compaction error.
        bool mayCross = startCheck.MayCrossPromotions(source, request);
        if (request.ExpectedIncarnation is { } expected && expected != table.Incarnation && mayCross)
            throw IncarnationMismatchError(expected, table.Incarnation).ToException();

        long newest = source.Group.Reader.Revision;
        long startRevision = request.Start.Revision > 0 ? request.Start.Revision : (redirect?.ToClientRevision(newest) ?? newest) + 1;
        ChainHash? chain = request.Start.Chain ?? (mayCross ? ChainHashAt(source, startRevision - 1) : null);
        WatchStart start = request.Start with { Revision = startRevision, Chain = chain, CrossesPromotions = mayCross };
        OpenWatch watch = new(request, table, source, start, sources, GetWatches, onReady)
        {
            IncludesChainHash = CanSeeChainHash(call, table),
            ClientAddress = call.PeerAddress,
            ClientName = call.ClientName,
            StartedInFuture = startRevision - 1 > newest,
        };
        _watchLimiter.Acquire(watch.ClientAddress, watch.ClientName, request.Keys.Range);
        // A client that gives a start revision is assumed to have, or to be fetching, the table's content up to that revision.
        if (request.Keys.WantsValues)
        {
            foreach (IReadObserver observer in observers)
                watch.OnClosed += observer.OnWatchOpened(call, table.Name, request.Keys.Range, hasContent: request.Start.Revision > 0);
        }

        return watch;
    }

    public long? StalenessMs(OpenWatch watch) =>
        freshness.Staleness(watch.SourceTable) is { } staleness ? ReadFreshnessGate.CeilingMs(staleness) : null;

    public void Close(OpenWatch watch, bool byServer)
    {
        watch.Close();
        _watchLimiter.Release(watch.ClientAddress, watch.ClientName, watch.Request.Keys.Range);
        watch.OnClosed?.Invoke(byServer);
    }

    /// <summary>
    /// Streams the changes to a key range after a revision. For internal use: it skips authorization and does not count toward the watch
    /// limit. The stream ends if the table cannot provide the next change, and the caller must then read the keys again.
    /// </summary>
    /// <exception cref="ServerException">The table is not served, or cannot be read.</exception>
    public async IAsyncEnumerable<(ReplyHeader Header, WatchEvent Change)> WatchChangesAsync(
        ByteString name, KeyRange keys, long after, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        ServedTable table = tables.Get(name);
        Channel<Watch> ready = Channel.CreateUnbounded<Watch>();
        Watch watch = GetWatches(table).Watch(
            new WatchSubscription(keys, WithPrevious: false), new WatchStart(after + 1, EventsToSkip: 0, Chain: null),
            readyWatch => ready.Writer.TryWrite(readyWatch));
        try
        {
            watch.Start();
            WatchItem? item;
            while ((item = (await ready.Reader.ReadAsync(cancellationToken)).Next()) is not WatchItem.Ended)
            {
                foreach (WatchEvent change in (item as WatchItem.Events)?.Items ?? [])
                    yield return (table.Header(change.Revision), change);
            }

            if (item is WatchItem.Ended { Reason: WatchEndReason.Failed failed })
                throw new ServerException(ErrorKind.DataLoss, failed.Cause.Message);
        }
        finally
        {
            watch.Close();
        }
    }

    public void Reauthorize(Call call, OpenWatch watch)
    {
        watch.IncludesChainHash = CanSeeChainHash(call, watch.Table);
        watch.AccessError = access.CheckAndAudit(call, [GetRequiredAccess(watch.Request)])
            ?? tables.Snapshot.CheckAllowed(watch.Request.Table.Span);
    }

    public WatchMessage.Ended CreateEndMessage(OpenWatch watch, WatchEndReason end)
    {
        if (tables.Snapshot.CheckAllowed(watch.Request.Table.Span) is { } exclusion)
            return new(watch.Id, exclusion);

        long breakRevision = LatestBreakRevision(watch.Table);
        if (watch.Start.Revision < breakRevision && MayBeEndedByBreak(watch, end, breakRevision))
        {
            long oldest = Math.Max(breakRevision, (end as WatchEndReason.Compacted)?.OldestRevision ?? 0);
            return EndAsCompacted(
                watch, $"the table was recovered, restored or recreated, and its revision jumped to {breakRevision}", oldest);
        }

        bool hasLostSource = end is WatchEndReason.OtherRing || (watch.SourceTable != watch.Table && watch.HasSourceChanged);
        if (hasLostSource && tables.Snapshot.Find(watch.Table.Name) is { } table)
        {
            return EndAsCompacted(
                watch, "this site has moved to another ring, or the watch's revision does not belong to this ring's copy of the table",
                Math.Max(1, sources.LatestHeader(table).Revision));
        }

        return end switch
        {
            WatchEndReason.Compacted { OldestRevision: var oldest } => EndAsCompacted(
                watch, $"the changes up to revision {oldest - 1} were compacted",
                watch.SourceTable.Group.Reader.RevisionScheme.CanWatchFrom(oldest) ? oldest : watch.LatestHeader.Revision),
            WatchEndReason.OtherHistory => new(watch.Id, ServerError.FailedPrecondition(
                $"the watch cannot continue: the events that you received earlier do not match this table's history; {ReadAgainHint}")),
            WatchEndReason.Failed failed => new(watch.Id, new ServerError(ErrorKind.DataLoss, failed.Cause.Message)),
            _ => new(watch.Id, ClosedTableError(watch)),
        };
    }

    public async ValueTask DisposeAsync()
    {
        // In a fixed order, so that the simulator can repeat a run.
        foreach ((_, TableWatches watches) in _watchesByGroup.ToArray().OrderBy(static pair => pair.Key.GroupId))
            await watches.DisposeAsync();
    }

    private static WatchMessage.Ended EndAsCompacted(OpenWatch watch, string reason, long oldestRevision) =>
        new(watch.Id, new ServerError(ErrorKind.Compacted, $"the watch cannot continue: {reason}; {ReadAgainHint}"), oldestRevision);

    /// <summary>False if the watch has crossed the break, or if it can resume and then be judged again.</summary>
    private bool MayBeEndedByBreak(OpenWatch watch, WatchEndReason end, long breakRevision)
    {
        ServedTable? current = tables.Snapshot.Find(watch.Table.Name);
        if (!watch.Start.CrossesPromotions || current?.Incarnation != watch.Table.Incarnation)
            return true;
        return current.Group.Reader.RevisionScheme.IsStaged || end switch
        {
            WatchEndReason.Compacted compacted => compacted.OldestRevision == breakRevision,
            WatchEndReason.Replaced => !catalogue.HasSurvivedPromotion(current, watch.Watch.Position),
            _ => end is not WatchEndReason.Failed,
        };
    }

    private ServerError ClosedTableError(OpenWatch watch)
    {
        if (tables.Snapshot.Find(watch.Table.Name)?.Incarnation == watch.Table.Incarnation)
            return ServerError.Unavailable(
                "the watch was interrupted because this node reloaded the table from a snapshot; "
                + "watch again from the revision after the last one that you received in full");
        if (watch is { StartedInFuture: true, LastSentRevision: 0 })
            return ServerError.Unavailable(
                "the table was removed or replaced on this node while the watch was waiting for its start revision; "
                + "if the table still exists, start the watch again");
        return ServerError.TableNotFound(watch.Table.Name);
    }

    private static RequiredAccess GetRequiredAccess(WatchCommand.Create watch) =>
        new(AccessRights.Read, watch.Table.DecodeName(), watch.Keys.Range);

    /// <summary>Whether the client resumes a watch on a table that replication might still bring to this node.</summary>
    private bool MayArriveLater(WatchCommand.Create request)
    {
        ServedTableSet snapshot = tables.Snapshot;
        if (snapshot.TryGet(request.Table.Span, out _) || snapshot.FindFault(request.Table.Span) is not null)
            return false;
        if (!leadership.IsLeaderSite && catalogue.IsRecreatedSinceDeletion(request.Table.DecodeName(), request.Start.Revision))
            return true;
        if (request.ExpectedIncarnation is not { } expected)
            return request.Start.Revision > 0 && !leadership.IsLeaderSite && !catalogue.WasDeleted(request.Table.DecodeName());
        return expected.History == catalogue.HistoryId
            && expected.Number > CatalogueKeys.IncarnationNumber(catalogue.Epoch.Number, snapshot.CatalogueRevision);
    }

    /// <summary>A missing table of an earlier epoch can never reach this node.</summary>
    private bool IsTableLost(Incarnation missing) =>
        CatalogueKeys.EpochOf(missing.Number) < catalogue.Epoch.Number
        && tables.Snapshot.CatalogueRevision == catalogue.Group.Reader.Revision;

    private ServerError IncarnationMismatchError(Incarnation expected, Incarnation actual)
    {
        if (expected.History == actual.History && expected.Number > actual.Number && !IsTableLost(expected))
        {
            return ServerError.Unavailable(
                $"cannot start the watch: it is for a newer incarnation of the table (id {expected}), which has not reached this node yet; "
                + "try again");
        }

        return ServerError.FailedPrecondition(
            $"the watch cannot continue: it began on table id {expected}, but on this node the table of that name has id {actual}. "
            + $"The original table was deleted, was lost in a recovery, or belongs to another deployment; {ReadAgainHint}");
    }

    private static ChainHash? ChainHashAt(ServedTable table, long revision)
    {
        try
        {
            ITableReader reader = table.Group.Reader;
            long newest = reader.Revision;
            if (revision == 0 || revision > newest)
                return null;
            if (revision == newest)
                return reader.ReadChainHash(revision) is { Found: true } read ? read.Chain : null;
            // Check the record's revision: staged tables skip revision numbers, and the changelog then returns the next record.
            if (reader.OpenChanges(revision, ChangeParts.ChangesAndOrigin).Read(1) is ChangelogRead.Records { Items: [var record, ..] }
                && record.Revision == revision)
                return ChangeCodec.ReadChainHash(record.Record);
            return null;
        }
        catch (Exception e) when (e is TableClosedException or ArgumentOutOfRangeException or StorageException or InvalidDataException)
        {
            // The table was just replaced by a snapshot, or cannot be read; the watch will report that.
            return null;
        }
    }

    // Returns the old table that a restore has replaced. A watch can use it while the restored table is still being copied to this node.
    // Returns null if there is no old table, or if the request shows that the client has already seen the restored one.
    private ServedTable? FindReplacedTable(WatchCommand.Create request)
    {
        if (tables.FindReplaced(request.Table) is { } replaced
            && request.Start.Revision <= sources.GetReadSource(replaced).Group.Reader.Revision + 1
            && (request.ExpectedIncarnation ?? replaced.Incarnation) == replaced.Incarnation)
            return replaced;
        return null;
    }

    private long LatestBreakRevision(ServedTable watched)
    {
        if (tables.Snapshot.Find(watched.Name) is not { } table)
            return 0;
        // A table's first revision normally counts as a history break. Drafts and ring tables are exempt, because they continue the history
        // of the table that they were copied from.
        bool continuesHistory = table.Incarnation == watched.Incarnation && StagedTableNames.IsDraftOrRing(table.Name);
        return Math.Max(continuesHistory ? 0 : table.FirstRevision, sources.GetReadSource(table).Group.Reader.Break.Revision);
    }

    private bool CanSeeChainHash(Call call, ServedTable table) => access.Allows(call, RequiredAccess.ReadAll(table.Name));

    private TableWatches GetWatches(ServedTable table)
    {
        if (_watchesByGroup.TryGetValue(table.Group, out TableWatches? existing))
            return existing;
        // Forgets deleted tables. Their watches have already ended.
        if (_watchesByGroup.Count >= tables.Snapshot.Tables.Count)
        {
            foreach (ITableGroup deleted in _watchesByGroup.Keys.Except(tables.Snapshot.Tables.Select(static served => served.Group)))
                _watchesByGroup.TryRemove(deleted, out _);
        }

        return _watchesByGroup.GetOrAdd(table.Group, group => new TableWatches(group, CatchUp, time));
    }
}
