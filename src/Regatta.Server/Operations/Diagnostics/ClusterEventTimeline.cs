using Regatta.Core.Queries;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.History;
using Regatta.Server.Options;

namespace Regatta.Server.Operations.Diagnostics;

/// <summary>Lists elections, promotions and other events. Asks no other node, so it also works during an outage. Thread-safe.</summary>
internal sealed class ClusterEventTimeline(
    Authorizer access, ElectionLog elections, TableCatalogue catalogue, RevisionLogPager pages, ServedTables served,
    IEnumerable<ITimelineSource> sources, ServerOptions options)
{
    public async Task<TimelineResponse> ReadAsync(Call call)
    {
        // Require read access to all tables, because the reason for an aborted release can quote any stored value.
        access.Authorize(call, RequiredAccess.ReadAll(Access.AccessRule.AllTables));
        served.ThrowIfNoCatalogue();
        (TimelineEvent[] electionEvents, long sinceMs) = elections.Read();
        ServedTableSet tables = served.Snapshot;
        TimelineResponse reply = new()
        {
            NodeId = (ulong)options.RaftNodeId,
            ElectionsSinceMs = sinceMs,
            UnreadTables =
            {
                tables.Faults.Keys,
                tables.Tables.Where(static table => !IsReadable(table)).Select(static table => table.Name),
            },
        };
        (List<TimelineEvent> promotions, reply.LacksOlderPromotions) = await ReadPromotionsAsync(call);
        IEnumerable<TimelineEvent> events =
            sources.SelectMany(static source => source.GetEvents()).Concat(promotions).Concat(Enumerable.Reverse(electionEvents));
        reply.Events.AddRange(events.OrderByDescending(static entry => entry.TimeMs));
        return reply;
    }

    /// <summary>Whether events can be read from the table. The reply names the tables for which this is false.</summary>
    public static bool IsReadable(ServedTable table) =>
        table is { Group: { Fault: null, UnavailableReason: null }, IsInitialSyncDone: true };

    /// <summary>Scans the catalogue's changelog for new epochs.</summary>
    private async Task<(List<TimelineEvent> Events, bool LacksOlder)> ReadPromotionsAsync(Call call)
    {
        List<TimelineEvent> promotions = [];
        if (catalogue.Epoch.Number == 0)
            return (promotions, false);
        RevisionSummaryReader log = new(catalogue.Group.Reader, prefix: default, long.MaxValue);
        await pages.ScanAsync(call, log, summary =>
        {
            if (summary.EnteredEpoch.Number > 0)
            {
                SitePromotion promotion =
                    new() { Site = catalogue.GetSiteName(summary.EnteredEpoch.Site), IsForced = summary.EnteredEpoch.IsForced };
                promotions.Add(new TimelineEvent { TimeMs = summary.Origin?.UnixTimeMs ?? 0, Promotion = promotion });
            }

            return true;
        });
        return (promotions, log.NextRevision > 0 || log.CompactedBefore > 0);
    }
}
