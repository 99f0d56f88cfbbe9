using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Checks;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Storage.DataDirectory;

namespace Regatta.Server.Operations.Upgrades;

/// <summary>Makes this node write <see cref="StorageVersion.Current"/> once all known sites can read it. Thread-safe.</summary>
/// <remarks>
/// Snapshots are storage files, so a node that wrote the version earlier could strand an older node that needs a snapshot. A node of the
/// leader site decides from the health reports. The others follow their peers, or the leader site's report.
/// </remarks>
internal sealed partial class StorageUpgrade(
    NodeDirectory directory, SiteWideHealthCheck check, SiteHealthQueries sites, HealthReportCache reports, SiteLeadership leadership,
    TableCatalogue catalogue, TimeProvider time, ILogger<StorageUpgrade> logger)
{
    /// <summary>After a start, sites that are not in the catalogue have this long to report. A new node knows of no such site.</summary>
    private static readonly TimeSpan ReportWait = TimeSpan.FromSeconds(15);

    private static readonly TimeSpan MinInterval = TimeSpan.FromMilliseconds(100);
    private static readonly TimeSpan MaxInterval = TimeSpan.FromSeconds(2);

    private TimeSpan _interval = MinInterval;
    private bool _hasLoggedWait;

    private bool IsDone => directory.Identity.FormatVersion >= StorageVersion.Current;

    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(RunOnceAsync, [], time, logger, stopping);

    /// <summary>Refuses the files of a backup that some nodes might not read.</summary>
    /// <exception cref="ServerException">This node does not write that version yet.</exception>
    public async Task ThrowUnlessWrittenAsync(int version, CancellationToken cancellationToken)
    {
        if (version <= directory.Identity.FormatVersion || await TryUpgradeAsync(cancellationToken))
            return;
        throw ServerError.FailedPrecondition(
            $"the backup has storage version {version}, and not all nodes of all sites are known to read it yet; `regatta status` names "
            + "those that you must upgrade or start").ToException();
    }

    private async Task<TimeSpan> RunOnceAsync(CancellationToken stopping)
    {
        if (await TryUpgradeAsync(stopping))
            return Timeout.InfiniteTimeSpan;
        return _interval = TimeSpan.FromTicks(Math.Min(2 * _interval.Ticks, MaxInterval.Ticks));
    }

    private async Task<bool> TryUpgradeAsync(CancellationToken cancellationToken)
    {
        if (IsDone)
            return true;
        SiteReport local = (await check.RunAsync(withDetails: false, cancellationToken)).Report;
        bool hasBegun = local.StorageVersion >= StorageVersion.Current || HasLeaderSiteBegun();
        if (!hasBegun && !await CanAllReadAsync(local, cancellationToken))
            return false;

        directory.UpgradeFormat();
        LogUpgraded(StorageVersion.Current);
        return true;
    }

    private bool HasLeaderSiteBegun() =>
        reports.UpstreamPathFrom(CommandProtoMapper.Id(leadership.SiteId))
            .Exists(static upstream => upstream.Report.StorageVersion >= StorageVersion.Current);

    private async Task<bool> CanAllReadAsync(SiteReport local, CancellationToken cancellationToken)
    {
        if (!leadership.IsLeaderSite || StorageVersionReports.HoldsUpUpgrade(local) || (!directory.IsNew && reports.Uptime < ReportWait))
            return false;

        // The catalogue lists the sites, and this node's copy may be behind.
        if (!(await catalogue.Group.ReadBarrierAsync(cancellationToken)).Succeeded)
            return false;
        SitesResponse all = await sites.ListAsync(cancellationToken);
        string[] awaited = [.. all.Sites.Skip(1).Where(StorageVersionReports.HoldsUpUpgrade).Select(static site => site.Name)];
        if (awaited.Length > 0 && !Interlocked.Exchange(ref _hasLoggedWait, true))
            LogWaiting(directory.Identity.FormatVersion, StorageVersion.Current, NameList.FormatBriefly(awaited));
        return awaited.Length == 0;
    }

    [LoggerMessage(LogLevel.Information, "Storage version stays at {Version} until these sites can read {Next}: {Sites}")]
    private partial void LogWaiting(int version, int next, string sites);

    [LoggerMessage(LogLevel.Information, "Storage version raised to {Version}: all nodes of all sites can read it")]
    private partial void LogUpgraded(int version);
}
