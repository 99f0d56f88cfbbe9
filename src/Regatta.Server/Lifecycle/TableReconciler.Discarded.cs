using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Server.Catalogue;
using Regatta.Server.Events;
using Regatta.Storage;
using Regatta.Tables;
using Regatta.Tables.State;

namespace Regatta.Server.Lifecycle;

// A table's files do not contain its name. After a restart, only the catalogue's past names a table that a promotion has discarded.
internal sealed partial class TableReconciler
{
    private GroupSpec? FindDiscardedSpec(long groupId)
    {
        try
        {
            return ReadKnownTables(catalogue.Group.Reader).Concat(ReadTablesOfDiscardedCatalogues())
                .Where(table => table.GroupId == groupId).Select(CreateSpec).FirstOrDefault();
        }
        catch (Exception e) when (e is StorageException or InvalidDataException or TableClosedException)
        {
            LogNameUnknown(groupId, e.Message);
            return null;
        }
    }

    private IEnumerable<CatalogueTable> ReadTablesOfDiscardedCatalogues()
    {
        foreach (ReplacedCopy copy in host.ReplacedCopies
            .Where(static copy => copy is { GroupId: CatalogueKeys.CatalogueGroupId, History.Epoch: > 0 })
            .OrderByDescending(static copy => copy.History.Epoch))
        {
            using IDisposable handle = host.OpenReplacedCopy(copy, out ITableReader reader);
            foreach (CatalogueTable table in ReadKnownTables(reader))
                yield return table;
        }
    }

    /// <summary>Returns the tables that a catalogue lists, and those that it has removed or replaced.</summary>
    private static IEnumerable<CatalogueTable> ReadKnownTables(ITableReader reader)
    {
        using ITableView view = reader.OpenView();
        foreach (CatalogueTable table in CatalogueState.Read(view).TablesIncludingRestores)
            yield return table;
        PreviousValueLookup past = new(() => reader);
        foreach (WatchEvent change in DiscardedWriteReader.Read(reader, 1, view.Revision))
        {
            if (change.Key.Span.StartsWith(CatalogueKeys.TablePrefix.Span) && change.PreviousModRevision > 0
                && past.Find(change.Key, change.PreviousModRevision, change.Revision) is { } former)
                yield return CatalogueTable.Decode(CatalogueKeys.ParseTableName(change.Key.Span), former.Header, former.Value.Span);
        }
    }

    [LoggerMessage(LogLevel.Warning,
        "The name of discarded group {GroupId} cannot be read, so `regatta site surplus` does not list its writes: {Reason}")]
    private partial void LogNameUnknown(long groupId, string reason);
}
