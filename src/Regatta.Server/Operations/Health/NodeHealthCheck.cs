using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Catalogue;
using Regatta.Server.Health;
using Regatta.Server.Kv.Readers;
using Regatta.Server.Leadership;
using Regatta.Server.Operations.Backups;
using Regatta.Server.Operations.Purges;
using Regatta.Server.Operations.Repairs;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Server.Replication.Staleness;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;
using Regatta.Tables.Hosting;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Operations.Health;

/// <summary>Checks the health of this node without contacting other nodes. Thread-safe.</summary>
/// <param name="backups">Null if this node has no scheduled backups.</param>
/// <param name="issuers">Null if OpenID Connect sign-in is disabled.</param>
internal sealed class NodeHealthCheck(
    Func<IEnumerable<(string File, DateTimeOffset NotAfter)>> certificates, NodeReadiness readiness, ServedTables served,
    ReadFreshnessGate freshness, IGroupHost groups, NodeAddresses addresses, TablePositionTracker positions, ServerOptions options,
    TimeProvider time, TableRepairs repairs, ClockSkewMonitor clocks, ReleaseFeedbackCollector feedback,
    SiteLeadershipHealthCheck leadershipCheck, FailingLoops loops, PurgeRemnantFinder remnants,
    NodeDirectory directory, NodeStallDetector progress, WriteGate gate, NodeStatusHandler status, TrustedCaComparison authorities,
    LimitFindings limits, BackupScheduler? backups = null, OidcIssuerRegistry? issuers = null)
{
    // How long before a certificate expires to start warning. Matches the alert rule RegattaCertificateExpires.
    private static readonly TimeSpan CertificateWarningPeriod = TimeSpan.FromDays(7);

    private readonly long _startedAt = time.GetTimestamp();

    public NodeHealth Run()
    {
        NodeHealth health = new() { Endpoint = addresses.AdvertisedUrl, Findings = { HealthFindings.OrderByUrgency(CollectFindings()) } };
        health.AcceptsWrites = gate.HasPassedStartup;
        health.TimeMs = time.GetUtcNow().ToUnixTimeMilliseconds();
        health.Details = GetDetails();
        health.Progress = GetServingStatus();
        health.Purges = remnants.CreateReport();
        health.WantedTables.AddRange(positions.TrackedTables());
        health.Feedback.AddRange(feedback.CreateReport());
        health.Authorities.AddRange(authorities.GetLocal());
        TimeSpan?[] staleness = [.. served.Snapshot.Tables.Select(freshness.Staleness)];
        if (!staleness.Contains(null))
            health.StalenessMs = (ulong)ReadFreshnessGate.CeilingMs(staleness.Max() ?? TimeSpan.Zero);
        if (certificates().Min(static certificate => (DateTimeOffset?)certificate.NotAfter) is { } expiry)
            health.CertificateExpiryMs = expiry.ToUnixTimeMilliseconds();
        if (backups is not null)
            health.IsBackupOverdue = backups.NewestBackupAge > 2 * options.Backup.Interval;
        if (backups is { NewestBackup: not null })
            health.BackupAgeMs = (ulong)ReadFreshnessGate.CeilingMs(backups.NewestBackupAge);
        return health;
    }

    private PeerProgress GetServingStatus()
    {
        ImpairmentRank rank = progress.CurrentImpairment;
        return new PeerProgress
        {
            IsServing = !rank.HasStalledDisk && readiness.GetLocalNotReadyReasons(includeDisk: false).Count == 0,
            StaleTables = (uint)rank.StaleTableCount,
            IsCutOff = rank.IsCutOff,
        };
    }

    /// <summary>Returns the first cause of this node's lack of progress, unless a finding about the whole site explains it.</summary>
    private IEnumerable<string> GetStallReasons(bool isOtherwiseReady) =>
        progress.GetImpairments().Take(1).Where(impairment => impairment.Cause switch
        {
            StallCause.Disk => true,
            StallCause.NoLeader => isOtherwiseReady,
            StallCause.Stale when gate.IsLeaderSite => isOtherwiseReady,
            _ => progress.HasHealthierPeer,
        }).Select(static impairment => impairment.Message);

    private NodeDetails GetDetails()
    {
        (long free, long total) = FreeSpace.Measure(directory.Root) ?? default;
        return new NodeDetails
        {
            Version = NodeStatusHandler.Version,
            UptimeMs = (ulong)time.GetElapsedTime(_startedAt).TotalMilliseconds,
            DiskFreeBytes = (ulong)free,
            DiskTotalBytes = (ulong)total,
            Backups = backups is not { NewestBackup: var newest } ? null : new ScheduledBackups
            {
                Storage = options.Backup.Storage,
                IntervalMs = (ulong)options.Backup.Interval.TotalMilliseconds,
                Keep = (ulong)options.Backup.Keep,
                NewestId = newest?.Id ?? "",
                NewestBytes = (ulong)(newest?.Manifest.Bytes ?? 0),
            },
        };
    }

    private List<HealthFinding> CollectFindings()
    {
        string[] unreachable = [.. groups.PeerRpc.UnreachableNodeDescriptions];
        IReadOnlyList<string> reasons = readiness.GetLocalNotReadyReasons();
        bool mayBeLocalFault = progress.HasHealthierPeer || 2 * unreachable.Length >= groups.PeerRpc.Nodes.Length;
        List<HealthFinding> findings =
        [
            .. HealthFindings.Of(Kind.NodeUnreachable, unreachable),
            .. HealthFindings.Of(Kind.NotReady, GetStallReasons(reasons.Count == 0).Concat(reasons).Concat(readiness.MissingTableWarnings())
                .Except(unreachable)),
            .. HealthFindings.Of(Kind.Cloned, groups.PeerRpc.ClonedNodeWarnings),
            .. repairs.GetFindings(),
            .. HealthFindings.Of(Kind.Lagging, readiness.CycleWarnings().Except(reasons)),
            .. leadershipCheck.Run(mayBeLocalFault),
            .. HealthFindings.Of(Kind.NotAdmitted, status.UnadmittedSiteWarnings()),
            .. CheckCertificates(),
            .. loops.List()
                .Select(static loop => HealthFindings.Of(Kind.Other, $"background work keeps failing: {loop.Component}", loop.Error)),
            .. CheckDisk(),
            .. limits.Collect(),
        ];
        if (backups?.LastError is { } failure)
            findings.Add(HealthFindings.Of(Kind.Backup, "the last scheduled backup failed", failure));
        if (backups?.SkippedDamagedTables is [_, ..] missing)
            findings.Add(
                HealthFindings.Of(Kind.Backup, "the last scheduled backup is incomplete", $"it lacks table {string.Join(", ", missing)}"));
        if (backups?.PruneError is { } pruneError)
            findings.Add(HealthFindings.Of(Kind.Backup, "old backups cannot be pruned", pruneError));
        if (clocks.Describe(ClockSkewMonitor.UpstreamPseudoNodeId) is { } skew)
            findings.Add(HealthFindings.Of(Kind.ClockSkew, $"its clock is {skew} that of the upstream site"));
        foreach (IssuerKeyCache issuer in issuers?.KeyCaches ?? [])
        {
            if (issuer.LastError is not { } problem)
                continue;
            string effect = issuer.Current is null ? "nobody can sign in with it" : "tokens are checked with the keys fetched earlier";
            findings.Add(HealthFindings.Of(Kind.Other, $"the keys of {issuer.OptionName} cannot be updated, so {effect}", problem));
        }

        return findings;
    }

    private IEnumerable<HealthFinding> CheckCertificates()
    {
        DateTimeOffset now = time.GetUtcNow();
        return certificates().Where(certificate => certificate.NotAfter - now < CertificateWarningPeriod).Select(certificate =>
            HealthFindings.Of(Kind.Certificate,
                $"a certificate {(certificate.NotAfter < now ? "expired" : "expires")} at {certificate.NotAfter:u}", certificate.File));
    }

    private IEnumerable<HealthFinding> CheckDisk()
    {
        if (directory.LogDamage is { } damage)
            yield return HealthFindings.Of(Kind.DiskFailing, "the Raft log is damaged, and has not been repaired", damage);
        if (directory.Repairs.GetRecent(time.GetUtcNow()) is { Count: >= RepairHistory.RepairsPerDayToAlert } repairs)
        {
            yield return HealthFindings.Of(
                Kind.DiskFailing, $"damaged files were repaired {repairs.Count} times within a day", string.Join(", ", repairs.Distinct()));
        }
    }
}
