using System.Text;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Replication.Watch;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Operations.Admin;

/// <summary>Translates the changes of a catalogue that a site has given up into words for <c>regatta site surplus</c>.</summary>
internal static class CatalogueSurplus
{
    /// <summary>The changes of tables, rules and tokens. A key names the thing, and a value has a rule's rights.</summary>
    /// <param name="changes">Of <paramref name="catalogue"/>.</param>
    /// <param name="table">Only the creation and deletion of this table; empty: everything.</param>
    /// <param name="showsAccess">False: the caller may not list the rules, and only learns that one was changed.</param>
    public static IEnumerable<WatchEvent> Describe(ITableReader catalogue, IEnumerable<WatchEvent> changes, string table, bool showsAccess)
    {
        PastValues past = new(catalogue.OpenChanges);
        foreach (WatchEvent change in changes)
        {
            if (change.Key.Span.StartsWith(CatalogueKeys.Tables.Span) && CatalogueKeys.TableName(change.Key.Span) is var name
                && (table.Length == 0 || table == name))
                yield return Worded(change, $"the table {name}", "");
            if (table.Length == 0 && AccessRecords.SitesIn(change.Key.Span) is { } sites)
            {
                string placement = change.IsDelete ? "" : AccessRecords.DecodePlacement(change.Value.Span).ToString();
                yield return Worded(change, $"the tables of the sites {sites}", placement);
            }

            if (table.Length > 0 || !AccessRecords.IsRecord(change.Key.Span))
                continue;
            KeyRecord? stored = change.IsDelete ? past.Find(change.Key, change.Replaced, change.Revision) : change.Record;
            AccessRecord? record = showsAccess && stored is not null ? AccessRecords.Decode(change.Key.Span, stored.Value.Span) : null;
            string rights = record is RuleRecord rule ? AccessRule.Text(rule.Rights) : "";
            yield return Worded(change, record?.ToString() ?? "a rule or token", rights);
        }
    }

    private static WatchEvent Worded(WatchEvent change, string key, string value) =>
        change with { Key = Encoding.UTF8.GetBytes(key), Value = Encoding.UTF8.GetBytes(value) };
}
