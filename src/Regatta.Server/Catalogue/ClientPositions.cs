using Regatta.Core;
using Regatta.Core.Changes;

namespace Regatta.Server.Catalogue;

/// <summary>Judges the position of a client by the <see cref="TableTimeline"/> of a table on this node. Thread-safe.</summary>
internal static class ClientPositions
{
    /// <exception cref="TableClosedException">The changelog is needed, and the table is closed.</exception>
    public static PositionVerdict Judge(this TableCatalogue catalogue, ServedTable table, in ClientPosition position) =>
        GetTimeline(catalogue, table, position).Judge(position, table.Group.Reader);

    /// <summary>
    /// Whether the table's latest break is a forced promotion that has kept a position. False if in doubt, and for a staged table, whose
    /// recovery can take releases back.
    /// </summary>
    public static bool HasSurvivedPromotion(this TableCatalogue catalogue, ServedTable table, in ClientPosition position)
    {
        try
        {
            ITableReader reader = table.Group.Reader;
            TableTimeline timeline = GetTimeline(catalogue, table, position);
            if (timeline.Break.Revision == 0 || reader.RevisionScheme.IsStaged || !timeline.HasKept(position, reader))
                return false;
            if (reader.OpenChanges(timeline.Break.Revision, ChangeParts.ChangesAndOrigin).Read(1) is not ChangelogRead.Records page)
                return false;
            return ChangeCodec.ReadBreak(page.Items[0])?.IsPromotionThatKept(position.Revision, table.Incarnation) == true;
        }
        catch (Exception e) when (e is TableClosedException or ArgumentOutOfRangeException)
        {
            // A snapshot has just replaced the table's state.
            return false;
        }
    }

    private static TableTimeline GetTimeline(TableCatalogue catalogue, ServedTable table, in ClientPosition position)
    {
        // A write publishes the break first, so it is read last.
        long epoch = table.ForcedEpoch;
        ITableReader reader = table.Group.Reader;
        long revision = reader.Revision;
        HistoryBreak latest = reader.Break;
        return new TableTimeline(table.Incarnation, epoch, revision, latest)
        {
            FirstRevision = position.Revision < latest.Revision ? FindFirstRevision(catalogue, table) : 0,
            Promotions = catalogue.PromotionMarks,
            IsIncomplete = !table.IsInitialSyncDone,
        };
    }

    /// <summary>Reads the catalogue, so it is for positions before a break only. No other can precede the first revision.</summary>
    private static long FindFirstRevision(TableCatalogue catalogue, ServedTable table)
    {
        // Drafts and rings continue the history of the table that they were copied from.
        if (StagedTableNames.IsDraftOrRing(table.Name))
            return 0;
        // A node that had a lost table of this number keeps its ServedTable, so only the catalogue has the new first revision.
        CatalogueTable? entry = catalogue.Find(table.Name);
        return entry?.IncarnationNumber == table.Incarnation.Number ? entry.FirstRevision : table.FirstRevision;
    }
}
