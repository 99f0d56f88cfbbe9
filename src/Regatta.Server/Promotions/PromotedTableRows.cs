using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using SiteEpoch = Regatta.Core.SiteEpoch;

namespace Regatta.Server.Promotions;

/// <summary>Builds the rows that <c>regatta site promote</c> prints.</summary>
internal static class PromotedTableRows
{
    /// <summary>Lists each table's last revision before the epoch, unless its changelog no longer goes back that far.</summary>
    public static IEnumerable<PromotedTable> List(
        SiteEpoch epoch, IEnumerable<ServedTable> tables, IEnumerable<PromotedTable> before, CancellationToken deadline)
    {
        foreach (ServedTable table in tables)
        {
            deadline.ThrowIfCancellationRequested();
            PromotedTable row = before.FirstOrDefault(row => row.Name == table.Name) ?? new() { Name = table.Name };
            if ((ulong?)FindLastRevisionBefore(epoch, table, (long)row.Revision) is { } last)
                yield return new PromotedTable(row) { Revision = last, FormerLeaderRevision = Math.Max(last, row.FormerLeaderRevision) };
        }
    }

    /// <param name="from">The revision after which to search. It must precede the start of the epoch.</param>
    private static long? FindLastRevisionBefore(SiteEpoch epoch, ServedTable table, long from)
    {
        IChangeReader changes = table.Group.Reader.OpenChanges(from + 1, ChangeParts.ChangesAndOrigin);
        while (changes.Read(1 << 20) is ChangelogRead.Records { Items: var records })
        {
            foreach (StoredChange record in records)
            {
                switch (ChangeCodec.Read(record.Record).Changes)
                {
                    case [Change.Epoch marker] when marker.NewEpoch == epoch:
                        return record.Revision - 1;
                    case [Change.Break historyBreak] when historyBreak.NewEpoch == epoch:
                        return historyBreak.PreviousRevision;
                    case [Change.Release release] when release.Command.NewEpoch == epoch:
                        return release.Command.BaseRevision;
                }
            }
        }

        return null;
    }
}
