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
using Regatta.Server.Kv.Readers;
using Regatta.Server.Options;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Staleness;
using Regatta.Storage;
using Regatta.Tables;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// Serves the watches of this node, from any API and at any site: opens and authorizes them, and limits their number. A watch's events come
/// from its table's <c>TableWatches</c> (in <c>Regatta.Replication</c>); the hub keeps one per watched table. Thread-safe.
/// </summary>
internal sealed class WatchHub(
    ServedTables tables, RingAlias alias, ReaderFeedback feedback, Authorizer access, TableCatalogue catalogue,
    SiteLeadership leadership, Freshness freshness, ServerOptions options, TimeProvider time) : IAsyncDisposable
{
    private const string ReadAgain = "read the table again, then watch from that read's revision + 1";

    // Not keyed by group id: if a recovery undoes a table's deletion, a new group is opened under the same id.
    private readonly ConcurrentDictionary<ITableGroup, TableWatches> _tables = new();
    private readonly WatchLimit _limit = new(options.MaxWatches, options.HeapBytes);

    /// <summary>The maximum total size, in bytes, of one revision's events when they must be sent in a single message.</summary>
    public long MostRevisionBytes => Math.Min(256 << 20, options.HeapBytes / 12);

    public RevisionBuffers Buffers { get; } = new(options.HeapBytes / 6);

    /// <summary>Limits concurrent changelog reads. Each loads a whole revision before memory can be reserved for it.</summary>
    public SemaphoreSlim Reads { get; } = new((int)Math.Max(2, options.HeapBytes / (64 << 20)));

    /// <summary>
    /// Serves a watch stream until it is cancelled, receiving fails, or the client has finished sending and all its watches have ended.
    /// </summary>
    public async Task RunAsync(Call call, IWatchClient client, CancellationToken cancellationToken)
    {
        tables.ThrowIfClosed();
        using WatchStream stream = new(this, call, client, access.Changed, tables.PlacementChanged, alias.Changed, time);
        await stream.RunAsync(options.ApiProgressInterval, cancellationToken);
    }

    /// <summary>Returns a table's newest revision, and the revision up to which clients have compacted it.</summary>
    public (ReplyHeader Newest, long Compacted) Position(ByteString name)
    {
        ServedTable table = tables.FindReplaced(name) ?? tables.Get(name);
        ITableReader source = alias.Serving(table).Group.Reader;
        long compacted = source.Compacted;
        // Aborting a release marks all earlier revisions as compacted, so that no watch replays the release. Do not report that compaction
        // (Retracted > 0), or the caller would also refuse watches that have missed nothing. Each watch checks its own position instead.
        return (alias.Newest(table), source.Retracted > 0 ? 0 : compacted);
    }

    /// <summary>
    /// Validates and authorizes the request, and creates the watch. The caller must start the watch, and close it when done.
    /// </summary>
    /// <exception cref="ServerException">
    /// The request is invalid, not allowed or over the watch limit, or the table is unavailable.
    /// </exception>
    public OpenWatch Open(Call call, WatchCommand.Create request, Action<OpenWatch> isReady)
    {
        Validation.ThrowOnForm(request.Table, new RangeQuery(request.Keys.Range, 0, KeysOnly: false, CountOnly: false));
        Validation.ThrowOnLimits(request.Keys.Range, options.LimitsOf(request.Table.ToStringUtf8()));
        access.Authorize(call, Required(request));
        if (MayBeTooNew(request))
            throw ServerError.Unavailable(
                "cannot start the watch: the table does not exist, or has not reached this node yet; check the table name and try again")
                .ToException();
        ServedTable table = ReplacedFor(request) ?? tables.Get(request.Table);
        RingChoice? choice = alias.Resolve(table);
        ServedTable source = choice?.Ring ?? table;
        if (source.Group.Withheld is { } reason)
            throw ServerError.Unavailable(
                $"table '{source.Name}' is temporarily unavailable on this node: {reason}; try again, or use another node").ToException();
        // Skip the incarnation check for a watch that starts before a history break: it ends with a compaction error anyway.
        bool isBeforeBreak = request.Start.Revision > 0 && request.Start.Revision < source.Group.Reader.Break.Revision;
        if (request.Known is { } known && known != table.Incarnation && !isBeforeBreak)
            throw OtherIncarnation(known, table.Incarnation).ToException();

        long newest = source.Group.Reader.Revision;
        long first = request.Start.Revision > 0 ? request.Start.Revision : (choice?.Shown(newest) ?? newest) + 1;
        WatchStart start = request.Start with { Revision = first, Chain = request.Start.Chain ?? ChainAt(source, first - 1) };
        OpenWatch watch = new(request, table, source, start, alias, WatchesOf, isReady)
        {
            HasHashes = MayHash(call, table),
            Connection = call.Peer,
            IsAhead = first - 1 > newest,
        };
        _limit.Take(watch.Connection, request.Keys.Range);
        // A client that gives a start revision is assumed to have, or to be fetching, the table's content up to that revision.
        if (request.WantsValues)
            watch.Reader = feedback.WatchOpened(call, table.Name, request.Keys.Range, hasContent: request.Start.Revision > 0);
        return watch;
    }

    /// <summary>Returns the staleness of the table that a watch's events come from, or null if it is unknown.</summary>
    public long? StalenessMs(OpenWatch watch) => freshness.Staleness(watch.Source) is { } known ? Freshness.Milliseconds(known) : null;

    /// <summary>Closes a watch, so that it no longer counts toward the watch limit.</summary>
    /// <param name="byServer">True if the server ended the watch. False if the client cancelled it or disconnected.</param>
    public void Close(Call call, OpenWatch watch, bool byServer)
    {
        watch.Close();
        _limit.Release(watch.Connection, watch.Request.Keys.Range);
        if (watch.Reader is { } reader)
            feedback.WatchClosed(call, watch.Table.Name, reader, byServer);
    }

    /// <summary>
    /// Streams the changes to a key range after a revision. For internal use: it skips authorization and does not count toward the watch
    /// limit. The stream ends if the table cannot provide the next change, and the caller must then read the keys again.
    /// </summary>
    /// <exception cref="ServerException">The table is not served, or cannot be read.</exception>
    public async IAsyncEnumerable<(ReplyHeader Header, WatchEvent Change)> ChangesAsync(
        ByteString name, KeyRange keys, long after, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        ServedTable table = tables.Get(name);
        Channel<Watch> ready = Channel.CreateUnbounded<Watch>();
        Watch watch = WatchesOf(table).Watch(
            new WatchedKeys(keys, WithPrevious: false), new WatchStart(after + 1, Skip: 0, Chain: null), one => ready.Writer.TryWrite(one));
        try
        {
            watch.Start();
            WatchItem? item;
            while ((item = (await ready.Reader.ReadAsync(cancellationToken)).Next()) is not WatchItem.Ended)
            {
                foreach (WatchEvent change in (item as WatchItem.Events)?.Items ?? [])
                    yield return (table.Header(change.Revision), change);
            }

            if (item is WatchItem.Ended { End: WatchEnd.Failed failed })
                throw new ServerException(ErrorKind.DataLoss, failed.Cause.Message);
        }
        finally
        {
            watch.Close();
        }
    }

    /// <summary>Checks an open watch against the current access rules, and marks it as forbidden if the client has lost access.</summary>
    public void Reauthorize(Call call, OpenWatch watch)
    {
        watch.HasHashes = MayHash(call, watch.Table);
        watch.Forbidden = access.Refusal(call, [Required(watch.Request)]) ?? tables.Snapshot.Exclusion(watch.Request.Table.Span);
    }

    /// <summary>Builds the final message for a watch that cannot continue. The message's error tells the client why.</summary>
    public WatchMessage.Ended Ended(OpenWatch watch, WatchEnd end) => end switch
    {
        _ when tables.Snapshot.Exclusion(watch.Request.Table.Span) is { } exclusion => new(watch.Id, exclusion),
        _ when LatestBreak(watch.Table) is var jump && watch.Start.Revision < jump => new(
            watch.Id,
            new ServerError(
                ErrorKind.Compacted,
                $"the watch cannot continue: the table was recovered, restored or recreated, and its revision jumped to {jump}; "
                + $"{ReadAgain}"),
            Math.Max(jump, (end as WatchEnd.Compacted)?.Oldest ?? 0)),
        _ when (end is WatchEnd.OtherRing || (watch.Source != watch.Table && watch.IsLeaving))
            && tables.Snapshot.Find(watch.Table.Name) is { } table => new(
                watch.Id,
                new ServerError(ErrorKind.Compacted,
                    "the watch cannot continue: this site has moved to another ring, "
                    + $"or the watch's revision does not belong to this ring's copy of the table; {ReadAgain}"),
                Math.Max(1, alias.Newest(table).Revision)),
        WatchEnd.Compacted { Oldest: var oldest } =>
            new(watch.Id,
                new ServerError(
                    ErrorKind.Compacted, $"the watch cannot continue: the changes up to revision {oldest - 1} were compacted; {ReadAgain}"),
                watch.Source.Group.Reader.Staging.CanWatchFrom(oldest) ? oldest : watch.Newest.Revision),
        WatchEnd.OtherHistory =>
            new(watch.Id, ServerError.Precondition(
                "the watch cannot continue: the events that you received earlier do not match this table's history; "
                + ReadAgain)),
        WatchEnd.Failed failed => new(watch.Id, new ServerError(ErrorKind.DataLoss, failed.Cause.Message)),
        _ when tables.Snapshot.Find(watch.Table.Name)?.Incarnation == watch.Table.Incarnation =>
            new(watch.Id, ServerError.Unavailable(
                "the watch was interrupted because this node reloaded the table from a snapshot; "
                + "watch again from the revision after the last one that you received in full")),
        _ when watch is { IsAhead: true, LastSent: 0 } =>
            new(watch.Id, ServerError.Unavailable(
                "the table was removed or replaced on this node while the watch was waiting for its start revision; "
                + "if the table still exists, start the watch again")),
        _ => new(watch.Id, ServerError.TableNotFound),
    };

    public async ValueTask DisposeAsync()
    {
        foreach (TableWatches watches in _tables.Values)
            await watches.DisposeAsync();
    }

    private static RequiredAccess Required(WatchCommand.Create watch) =>
        new(AccessRights.Read, watch.Table.ToStringUtf8(), watch.Keys.Range);

    /// <summary>
    /// Whether the client resumes a watch on a table that this node does not know yet, but might still receive through replication.
    /// </summary>
    private bool MayBeTooNew(WatchCommand.Create request)
    {
        TableSnapshot open = tables.Snapshot;
        if (open.TryGet(request.Table.Span, out _) || open.Fault(request.Table.Span) is not null)
            return false;
        if (!leadership.Leads && catalogue.IsAfterDeletion(request.Table.ToStringUtf8(), request.Start.Revision))
            return true;
        if (request.Known is not { } known)
            return request.Start.Revision > 0 && !leadership.Leads && !catalogue.HasDeleted(request.Table.ToStringUtf8());
        return known.History == catalogue.History && known.Number > CatalogueKeys.NumberOf(catalogue.Epoch.Number, open.Revision);
    }

    /// <summary>
    /// Whether a missing table can never reach this node, because it was created under a former leader site (an earlier epoch).
    /// </summary>
    private bool IsLost(Incarnation missing) =>
        CatalogueKeys.EpochOf(missing.Number) < catalogue.Epoch.Number && tables.Snapshot.Revision == catalogue.Group.Reader.Revision;

    private ServerError OtherIncarnation(Incarnation known, Incarnation here) =>
        known.History == here.History && known.Number > here.Number && !IsLost(known)
            ? ServerError.Unavailable(
                $"cannot start the watch: it is for a newer incarnation of the table (id {known}), which has not reached this node yet; "
                + "try again")
            : ServerError.Precondition(
                $"the watch cannot continue: it began on table id {known}, but on this node the table of that name has id {here}. "
                + $"The original table was deleted, was lost in a recovery, or belongs to another deployment; {ReadAgain}");

    /// <summary>Returns the table's chain hash (the hash of all changes) up to a revision, or null if it is not available.</summary>
    private static ChainHash? ChainAt(ServedTable table, long revision)
    {
        try
        {
            ITableReader reader = table.Group.Reader;
            long newest = reader.Revision;
            if (revision == 0 || revision < reader.Break.Revision || revision > newest)
                return null;
            if (revision == newest)
                return reader.ReadChain(revision) is { Found: true } read ? read.Chain : null;
            // Check the record's revision: staged tables skip revision numbers, and the changelog then returns the next record.
            return reader.OpenChanges(revision, ChangeParts.Effects).Read(1) is ChangelogRead.Records { Items: [var record, ..] }
                && record.Revision == revision
                ? ChangeCodec.ReadChain(record.Record)
                : null;
        }
        catch (Exception e) when (e is TableClosedException or ArgumentOutOfRangeException or StorageException or InvalidDataException)
        {
            // The table was just replaced by a snapshot, or cannot be read; the watch will report that.
            return null;
        }
    }

    // Returns the old table that a restore has replaced. A watch can use it while the restored table is still being copied to this node.
    // Returns null if there is no old table, or if the request shows that the client has already seen the restored one.
    private ServedTable? ReplacedFor(WatchCommand.Create request) =>
        tables.FindReplaced(request.Table) is { } replaced && request.Start.Revision <= alias.Serving(replaced).Group.Reader.Revision + 1
            && (request.Known ?? replaced.Incarnation) == replaced.Incarnation
            ? replaced
            : null;

    private long LatestBreak(ServedTable watched)
    {
        if (tables.Snapshot.Find(watched.Name) is not { } table)
            return 0;
        // A table's first revision normally counts as a history break. Drafts and ring tables are exempt, because they continue the history
        // of the table that they were copied from.
        bool continues = table.Incarnation == watched.Incarnation && StagedName.IsCompanion(table.Name);
        return Math.Max(continues ? 0 : table.First, alias.Serving(table).Group.Reader.Break.Revision);
    }

    private bool MayHash(Call call, ServedTable table) => access.Allows(call, RequiredAccess.ReadAll(table.Name));

    private TableWatches WatchesOf(ServedTable table)
    {
        // Forgets deleted tables. Their watches have already ended.
        if (_tables.Count > tables.Snapshot.Tables.Count)
        {
            foreach (ITableGroup deleted in _tables.Keys.Except(tables.Snapshot.Tables.Select(static served => served.Group)))
                _tables.TryRemove(deleted, out _);
        }

        return _tables.GetOrAdd(table.Group, static (group, clock) => new TableWatches(group, clock), time);
    }
}
