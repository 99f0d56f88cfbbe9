using System.Text;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Events;

namespace Regatta.Server.Operations.Admin;

/// <summary>Describes the catalogue changes that a promotion discarded, for <c>regatta site surplus</c>.</summary>
internal static class DiscardedCatalogueChanges
{
    /// <summary>
    /// Rewrites changes to tables, access rules and tokens as readable text. In each returned event, the key names what changed, such as
    /// "the table orders", and the value has details, such as a rule's rights.
    /// </summary>
    /// <param name="table">If not empty, only the creation and deletion of this table are returned.</param>
    /// <param name="includesAccess">If false, the result says only that a rule or token changed.</param>
    public static IEnumerable<WatchEvent> Describe(
        ITableReader catalogue, IEnumerable<WatchEvent> changes, string table, bool includesAccess)
    {
        PreviousValueLookup past = new(() => catalogue);
        foreach (WatchEvent change in changes)
        {
            if (change.Key.Span.StartsWith(CatalogueKeys.TablePrefix.Span))
            {
                string name = CatalogueKeys.ParseTableName(change.Key.Span);
                if (table.Length == 0 || table == name)
                    yield return WithText(change, $"the table {name}", "");
            }

            if (table.Length == 0 && AccessRecords.ParseSitePattern(change.Key.Span) is { } sites)
            {
                string placement = change.IsDelete ? "" : AccessRecords.DecodePlacement(change.Value.Span).ToString();
                yield return WithText(change, $"the tables of the sites {sites}", placement);
            }

            if (table.Length == 0 && AccessRecords.ParseRevokedKeyHash(change.Key.Span) is { } hash)
                yield return WithText(change, $"the revocation of the key {hash}", "");
            if (table.Length > 0 || !AccessRecords.IsRuleOrTokenKey(change.Key.Span))
                continue;
            KeyRecord? stored = change.IsDelete ? past.Find(change.Key, change.PreviousModRevision, change.Revision) : change.Record;
            AccessRecord? record = includesAccess && stored is not null ? AccessRecords.Decode(change.Key.Span, stored.Value.Span) : null;
            string rights = record is RuleRecord rule ? AccessRule.FormatRights(rule.Rights) : "";
            yield return WithText(change, record?.ToString() ?? "a rule or token", rights);
        }
    }

    private static WatchEvent WithText(WatchEvent change, string key, string value) =>
        change with { Key = Encoding.UTF8.GetBytes(key), Value = Encoding.UTF8.GetBytes(value) };
}
