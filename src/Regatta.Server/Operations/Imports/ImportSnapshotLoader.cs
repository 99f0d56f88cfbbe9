using System.Runtime.CompilerServices;
using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Core.Admission;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Lifecycle;
using Regatta.Server.Options;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Operations.Imports;

/// <summary>
/// Begins an import from another store, such as etcd, by creating a table from a snapshot of that store's keys. The table starts at the
/// snapshot's revision, so that revision numbers match the source's. Thread-safe.
/// </summary>
internal sealed partial class ImportSnapshotLoader(
    TableImports imports, PrefilledTableCreator creator, TableCatalogue catalogue, IGroupHost groups, CallDeadlinePool deadlines,
    TableFreezer freezer, ServerOptions options, ILogger<ImportSnapshotLoader> logger)
{
    private const int MaxSourceIdLength = 128;

    /// <param name="receive">Receives the client's next request. Called after each request that has <c>more</c> set.</param>
    /// <exception cref="ServerException">Nothing was changed, unless the status is UNKNOWN.</exception>
    /// <exception cref="IOException">The site cannot store the table now; nothing was changed.</exception>
    public async Task<ImportStatus> LoadAsync(
        Call call, ImportLoadRequest first, Func<CancellationToken, Task<ImportLoadRequest>> receive, CancellationToken cancellationToken)
    {
        imports.Admit(call, first.Table, isAudited: true);
        receive = imports.AdmitEach(call, first.Table, receive);
        if (first.Source.Length is 0 or > MaxSourceIdLength)
            throw ServerError.Invalid($"the field 'source' must have 1 to {MaxSourceIdLength} characters").ToException();
        if (first.Revision is < 1 or > HistoryBreak.MaxRequestedRevision)
            throw ServerError.Invalid(
                $"the field 'revision' must be from 1 to {HistoryBreak.MaxRequestedRevision}, but is {first.Revision}").ToException();
        long maxRevision = catalogue.NextBreakRevision(0) + RevisionClock.MaxSkewRevisions;
        if (first.Revision > maxRevision)
        {
            throw ServerError.FailedPrecondition(
                $"revision {first.Revision} is too high to import: "
                    + $"a history break jumps to a revision based on the time, so this node's clock allows at most {maxRevision}. "
                    + "If the clock is wrong, correct it; otherwise copy the keys with ordinary writes").ToException();
        }

        if (first is { Revision: 1 } and ({ More: true } or { Keys.Count: > 0 }))
            throw ServerError.Invalid(
                "an import at revision 1 must have no keys, because revision 1 is an empty etcd store").ToException();
        // Check first, so that a mistaken command does not freeze a table that is in use.
        await catalogue.CatchUpAsync(cancellationToken);
        if (await CheckReplaceableAsync(catalogue.Find(first.Table), first.Restarts, cancellationToken) is { } error)
            throw error.ToException();
        await using TableFreeze freeze = await freezer.BeginAsync([first.Table], cancellationToken);
        PrefilledTableSpec table = new(
            first.Table, first.Revision, new TableImport(first.Source, Finished: 0),
            (restore, group) => FillAsync(restore, group, ReadPagesAsync(first, receive, freeze, cancellationToken), cancellationToken),
            existing => CheckReplaceableAsync(existing, first.Restarts, cancellationToken))
        { Freeze = freeze };
        long incarnation = await creator.CreateAsync(table, cancellationToken);
        LogLoaded(first.Table, first.Source, first.Revision);
        return new ImportStatus { Incarnation = incarnation, Revision = first.Revision, Source = first.Source };
    }

    /// <summary>An import never overwrites data that clients wrote.</summary>
    private async Task<ServerError?> CheckReplaceableAsync(
        CatalogueTable? existing, long restartIncarnation, CancellationToken cancellationToken)
    {
        if (existing is null || (existing.IsImporting && existing.IncarnationNumber == restartIncarnation))
            return null;
        if (existing.IsImporting)
            return new ServerError(ErrorKind.AlreadyExists,
                $"table '{existing.Name}' has an unfinished import; run `regatta migrate start` to resume it, "
                + "or add --restart to discard it and start over");
        using CallDeadline deadline = deadlines.StartUnlimited(cancellationToken);
        ITableReader reader = (await imports.WaitUntilServedAsync(existing, deadline)).Group.Reader;
        if (reader.RevisionScheme.IsStaged)
            return ServerError.FailedPrecondition(
                $"cannot import into table '{existing.Name}', because it uses staged releases; import under another name");
        using ITableView view = reader.OpenView();
        using ITableCursor keys = view.Scan(KeyRange.From(default));
        if (!keys.MoveNext())
            return null;
        return new ServerError(
            ErrorKind.AlreadyExists,
            $"table '{existing.Name}' already has keys, so nothing was imported: import under another name, "
                + $"or first delete the table and its keys with `regatta table delete {existing.Name}`");
    }

    /// <summary>Also records the current epoch. Doing so later would use up a revision, and they must match the source's.</summary>
    private async Task FillAsync(
        PendingRestore restore, ITableGroup group, IAsyncEnumerable<IReadOnlyList<ImportedRecord>> pages,
        CancellationToken cancellationToken)
    {
        SiteEpoch epoch = catalogue.Epoch;
        Incarnation incarnation = new(catalogue.HistoryId, restore.IncarnationNumber);
        TableCommand fill;
        if (restore.FirstRevision == 1)
        {
            // The source was never compacted, so the import can start with an empty table at revision 1 and replay the whole history. Reach
            // revision 1 by applying a command rather than installing a snapshot, so that watches can start from that revision.
            fill = new ReplicatedBatch(incarnation, 0, [epoch == default ? new DummyCommand() : new EpochCommand(epoch, incarnation)]);
        }
        else
        {
            fill = await StageAsync();
        }

        await PrefilledTableCreator.ProposeUntilRevisionAsync(
            group, restore.FirstRevision, () => group.ProposeAsync(fill, cancellationToken).AsTask(), cancellationToken);

        async Task<InstallCommand> StageAsync()
        {
            await using ISnapshotFileSet files =
                await groups.BuildSnapshotAsync(incarnation, restore.FirstRevision, epoch, historyBreak: default, pages, cancellationToken);
            return await groups.StageFilesAsync(group.GroupId, files, restore.FirstRevision, sourceTable: null, cancellationToken);
        }
    }

    private async IAsyncEnumerable<IReadOnlyList<ImportedRecord>> ReadPagesAsync(
        ImportLoadRequest first, Func<CancellationToken, Task<ImportLoadRequest>> receive, TableFreeze freeze,
        [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        Limits limits = options.LimitsOf(first.Table);
        ByteString lastKey = ByteString.Empty;
        for (ImportLoadRequest page = first; ; page = await freeze.AwaitClientAsync(receive(cancellationToken)))
        {
            List<ImportedRecord> records = new(page.Keys.Count);
            foreach (ImportedKey key in page.Keys)
            {
                records.Add(ImportedKeyConverter.ToRecord(key, first.Revision, limits));
                if (key.Kv.Key.Span.SequenceCompareTo(lastKey.Span) <= 0)
                    throw ServerError.Invalid("the imported keys must be in ascending order, without duplicates").ToException();
                lastKey = key.Kv.Key;
            }

            yield return records;
            if (!page.More)
                yield break;
        }
    }

    [LoggerMessage(LogLevel.Information, "Import of table {Table} from {Source} begun at revision {Revision}; clients cannot write yet")]
    private partial void LogLoaded(string table, string source, long revision);
}
