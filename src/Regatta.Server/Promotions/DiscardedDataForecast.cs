using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Security;

namespace Regatta.Server.Promotions;

/// <summary>
/// Finds the data that a forced promotion discards at sites that answer. The promotion keeps the newest copy of each table, so another
/// copy loses changes unless it is an earlier state of that one.
/// </summary>
/// <param name="readLocalHash">Returns this node's chain hash of a table at a revision. Empty if it is unknown.</param>
internal sealed class DiscardedDataForecast(
    TableCopyRanking copies, InventoryResponse local, Func<InventoryTable, long, ByteString> readLocalHash)
{
    private readonly Dictionary<(ulong Incarnation, string Name), InventoryTable> _localRows =
        TableCopyRanking.AllRowsOf(local).DistinctBy(KeyOf).ToDictionary(KeyOf);

    private readonly HashSet<(ulong Incarnation, string Name)> _keptTables =
        [.. TableCopyRanking.AllRowsOf(copies.Newest(local.Catalogue).Node?.Response ?? local).Select(KeyOf)];

    private enum Loss
    {
        None,
        Possible,
        Certain,
    }

    /// <summary>Returns the warnings for the operator about one site.</summary>
    /// <param name="answers">The answers of that site's nodes.</param>
    public IEnumerable<string> Describe(IEnumerable<InventoryResponse> answers)
    {
        ILookup<Loss, string> names = answers.SelectMany(FindLosses).ToLookup(static row => row.Loss, static row => row.Name);
        if (names[Loss.Certain].Distinct().ToArray() is [_, ..] certain)
        {
            yield return $"its changes to {Format(certain)} conflict with the data that this site will lead with, and will be discarded; "
                + "`regatta site surplus` lists them there afterwards";
        }

        if (names[Loss.Possible].Except(names[Loss.Certain]).ToArray() is [_, ..] possible)
            yield return $"it has {Format(possible)} from an earlier leader site; changes that the later one lacks will be discarded";
    }

    private static (ulong Incarnation, string Name) KeyOf(InventoryTable table) => (table.Incarnation, table.Name);

    private static string Format(string[] names) => UntrustedText.SanitizeLine(NameList.FormatNames(names));

    private IEnumerable<(string Name, Loss Loss)> FindLosses(InventoryResponse answer)
    {
        Loss catalogueLoss = Compare(answer.Catalogue, local.Catalogue);
        yield return ("the catalogue", catalogueLoss);
        foreach (InventoryTable table in answer.Tables.Where(static table => table.Revision > 0))
        {
            // If the site's catalogue only lags, then a table that is not kept was deleted or replaced on purpose.
            yield return ($"table {table.Name}", _keptTables.Contains(KeyOf(table)) ? Compare(table, table) : catalogueLoss);
        }
    }

    /// <param name="kept">Identifies the table that the promotion keeps.</param>
    private Loss Compare(InventoryTable copy, InventoryTable kept)
    {
        TableCopyInfo newest = copies.Newest(kept);
        if (copy.Revision == 0)
            return Loss.None;
        if (copy.Revision > newest.State.Revision)
            return Loss.Certain;
        ByteString keptHash = FindHash(newest, copy.Revision);
        if (!keptHash.IsEmpty && !copy.ChainHash.IsEmpty)
            return keptHash == copy.ChainHash ? Loss.None : Loss.Certain;
        return new TableCopyInfo(Node: null, copy).Position.Epoch < newest.Position.Epoch ? Loss.Possible : Loss.None;
    }

    /// <summary>Returns the newest copy's chain hash at a revision. Empty if it is unknown.</summary>
    private ByteString FindHash(TableCopyInfo newest, ulong revision)
    {
        if (revision == newest.State.Revision)
            return newest.State.ChainHash;
        if (!_localRows.TryGetValue(KeyOf(newest.State), out InventoryTable? own) || own.Revision < revision)
            return ByteString.Empty;
        // In the same epoch, this node's copy is an earlier state of the newest one, or else the promotion is refused.
        return Equals(own.Epoch, newest.State.Epoch) ? readLocalHash(own, (long)revision) : ByteString.Empty;
    }
}
