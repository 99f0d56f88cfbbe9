using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Leadership;

namespace Regatta.Server.Features.Releases;

/// <summary>Summarizes staged tables for metrics and <c>regatta status</c>, from this node's copies. Thread-safe.</summary>
internal sealed class ReleaseHealthSummarizer(
    StagedTables staged, RingTableUpdater rings, SiteLeadership leadership, ReleaseAuthorizer access, TimeProvider time)
{
    /// <summary>Empty at a follower site, which could otherwise keep reporting a long-finished release while it is cut off.</summary>
    public IEnumerable<ReleaseProgress> GetAll() => leadership.IsLeaderSite ? staged.All.Select(GetProgress).OfType<ReleaseProgress>() : [];

    public IEnumerable<HealthFinding> StuckReleases() => GetAll().Select(static progress => progress.GetFinding()).OfType<HealthFinding>();

    /// <summary>See <see cref="HealthResponse.Releases"/>.</summary>
    public IEnumerable<ReleaseStatus> ListInProgress(Call call) => staged.All
        .Where(table => table.Group is { Fault: null, UnavailableReason: null } && access.CanSeeStatus(call, table.Name))
        .Select(GetProgress).OfType<ReleaseProgress>().Where(static progress => progress.Decision.Release != 0)
        .Select(progress => access.Redact(call, progress.Summarize())).OrderBy(static status => status.Table, StringComparer.Ordinal);

    private ReleaseProgress? GetProgress(ServedTable table)
    {
        try
        {
            if (staged.GetDecision(table) is not { } decision || RingTableReconciler.IsBeingRemoved(table, decision))
                return null;
            string? laggingRing = decision.Rings.FirstOrDefault(ring => !rings.IsUpToDate(table, decision, ring))?.Name;
            return new(decision, laggingRing, time.GetUtcNow());
        }
        catch (TableClosedException)
        {
            // A snapshot is replacing the table.
            return null;
        }
    }
}
