using Regatta.Core.Queries;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.History;
using Regatta.Server.Options;
using Regatta.Server.Releases.Steps;

namespace Regatta.Server.Operations.Health;

/// <summary>Lists elections, promotions and releases. Asks no other node, so it also works during an outage. Thread-safe.</summary>
internal sealed class ClusterEventTimeline(
    Authorizer access, ElectionLog elections, TableCatalogue catalogue, RevisionLogPager pages, ServedTables served, StagedTables staged,
    ServerOptions options)
{
    private const int MaxReleaseEvents = 200;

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
        IEnumerable<TimelineEvent> releases = staged.All.Where(IsReadable).SelectMany(GetReleaseEvents)
            .OrderByDescending(static entry => entry.TimeMs).Take(MaxReleaseEvents);
        reply.Events.AddRange(
            releases.Concat(promotions).Concat(Enumerable.Reverse(electionEvents)).OrderByDescending(static entry => entry.TimeMs));
        return reply;
    }

    private static bool IsReadable(ServedTable table) =>
        table is { Group: { Fault: null, UnavailableReason: null }, IsInitialSyncDone: true };

    private IEnumerable<TimelineEvent> GetReleaseEvents(ServedTable table)
    {
        Decision? decision = staged.GetDecision(table);
        IEnumerable<ReleaseEvent> steps = decision is null ? [] : ReleaseTimeline.GetEvents(decision);
        return steps.Reverse().Select(step => new TimelineEvent { TimeMs = step.TimeMs, Table = table.Name, Release = step });
    }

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
