using Regatta.Core.Queries;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.History;
using Regatta.Server.Options;

namespace Regatta.Server.Operations.Health;

/// <summary>Lists elections, promotions and releases. Asks no other node, so it also works during an outage. Thread-safe.</summary>
internal sealed class Timeline(
    Authorizer access, ElectionLog elections, TableCatalogue catalogue, LogPages pages, ServedTables served, StagedTables staged,
    ServerOptions options)
{
    private const int MostReleaseEvents = 200;

    public async Task<TimelineResponse> ReadAsync(Call call)
    {
        // Require read access to all tables, because the reason for an aborted release can quote any stored value.
        access.Authorize(call, RequiredAccess.ReadAll(Access.AccessRule.AllTables));
        served.ThrowUnlessListed();
        (TimelineEvent[] elected, long since) = elections.Read();
        TableSnapshot tables = served.Snapshot;
        TimelineResponse reply = new()
        {
            NodeId = (ulong)options.RaftNodeId,
            ElectionsSinceMs = since,
            UnreadTables = { tables.Faults.Keys, tables.Tables.Where(static one => !IsReadable(one)).Select(static one => one.Name) },
        };
        (List<TimelineEvent> promotions, reply.LacksOlderPromotions) = await PromotionsAsync(call);
        IEnumerable<TimelineEvent> releases = staged.All.Where(IsReadable).SelectMany(ReleasesOf)
            .OrderByDescending(static one => one.TimeMs).Take(MostReleaseEvents);
        reply.Events.AddRange(releases.Concat(promotions).Concat(Enumerable.Reverse(elected)).OrderByDescending(static one => one.TimeMs));
        return reply;
    }

    private static bool IsReadable(ServedTable table) => table is { Group: { Fault: null, Withheld: null }, HasArrived: true };

    private IEnumerable<TimelineEvent> ReleasesOf(ServedTable table) => staged.DecisionOf(table)?.Log.Reverse()
        .Select(step => new TimelineEvent { TimeMs = step.TimeMs, Table = table.Name, Release = step }) ?? [];

    /// <summary>
    /// Finds past promotions of sites by scanning the catalogue's changelog, where each promotion starts a new site epoch.
    /// </summary>
    private async Task<(List<TimelineEvent> Found, bool LacksOlder)> PromotionsAsync(Call call)
    {
        List<TimelineEvent> promotions = [];
        if (catalogue.Epoch.Number == 0)
            return (promotions, false);
        RevisionLog log = new(catalogue.Group.Reader, prefix: default, long.MaxValue);
        await pages.ScanAsync(call, log, found =>
        {
            if (found.Epoch.Number > 0)
            {
                SitePromotion promotion = new() { Site = catalogue.NameOf(found.Epoch.Site), IsForced = found.Epoch.IsForced };
                promotions.Add(new TimelineEvent { TimeMs = found.Origin?.Time ?? 0, Promotion = promotion });
            }

            return true;
        });
        return (promotions, log.Next > 0 || log.CompactedBefore > 0);
    }
}
