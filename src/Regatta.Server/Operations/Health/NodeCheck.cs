using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Readers;
using Regatta.Server.Operations.Backups;
using Regatta.Server.Operations.Purges;
using Regatta.Server.Operations.Repairs;
using Regatta.Server.Options;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Members;
using Regatta.Server.Sites.Reports;
using Regatta.Server.Sites.Staleness;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;
using Regatta.Tables.Hosting;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Operations.Health;

/// <summary>Checks the health of this node without contacting other nodes. Thread-safe.</summary>
/// <param name="backups">Null if this node has no scheduled backups.</param>
/// <param name="issuers">Null if OpenID Connect sign-in is disabled.</param>
internal sealed class NodeCheck(
    Func<IEnumerable<(string File, DateTimeOffset NotAfter)>> certificates, Readiness readiness, ServedTables served, Freshness freshness,
    IGroupHost groups, NodeAddresses addresses, TablePositions positions, ServerOptions options, TimeProvider time,
    TableRepairs repairs, ClockSkew clocks, ReaderFeedback feedback, LeadershipCheck leadershipCheck, FailingLoops loops,
    NodeRemnants remnants,
    NodeDirectory directory, NodeProgress progress, WriteGate gate, NodeStatus status, TrustedAuthorities authorities,
    BackupSchedule? backups = null, Issuers? issuers = null)
{
    // How long before a certificate expires to start warning. Matches the alert rule RegattaCertificateExpires.
    private static readonly TimeSpan CertificateNotice = TimeSpan.FromDays(7);

    private readonly long _started = time.GetTimestamp();

    public NodeHealth Run()
    {
        NodeHealth health = new() { Endpoint = addresses.Advertised, Findings = { Findings.Ranked(Problems()) } };
        health.AcceptsWrites = gate.HasPassedStartup;
        health.TimeMs = time.GetUtcNow().ToUnixTimeMilliseconds();
        health.Details = Details();
        health.Progress = Progress();
        health.Purges = remnants.Report();
        health.WantedTables.AddRange(positions.Wanted());
        health.Feedback.AddRange(feedback.Report());
        health.Authorities.AddRange(authorities.OfNode());
        TimeSpan?[] staleness = [.. served.Snapshot.Tables.Select(freshness.Staleness)];
        if (!staleness.Contains(null))
            health.StalenessMs = (ulong)Freshness.Milliseconds(staleness.Max() ?? TimeSpan.Zero);
        if (certificates().Min(static one => (DateTimeOffset?)one.NotAfter) is { } expiry)
            health.CertificateExpiryMs = expiry.ToUnixTimeMilliseconds();
        if (backups is not null)
            health.IsBackupOverdue = backups.Age > 2 * options.Backup.Interval;
        if (backups is { Newest: not null })
            health.BackupAgeMs = (ulong)Freshness.Milliseconds(backups.Age);
        return health;
    }

    private PeerProgress Progress()
    {
        ProgressRank rank = progress.CurrentRank;
        return new PeerProgress
        {
            IsServing = !rank.HasStalledDisk && readiness.LocalReasons(withDisk: false).Count == 0,
            StaleTables = (uint)rank.StaleTables,
            IsCutOff = rank.IsCutOff,
        };
    }

    /// <summary>Returns the first cause of this node's lack of progress, unless a finding about the whole site explains it.</summary>
    private IEnumerable<string> Stall(bool isOtherwiseReady) => progress.Impairments().Take(1).Where(found => found.Cause switch
    {
        StallCause.Disk => true,
        StallCause.NoLeader => isOtherwiseReady,
        StallCause.Stale when gate.IsLeaderSite => isOtherwiseReady,
        _ => progress.Yields,
    }).Select(static found => found.Message);

    private NodeDetails Details()
    {
        (long free, long total) = FreeSpace.Measure(directory.Root) ?? default;
        return new NodeDetails
        {
            Version = NodeStatus.Version,
            UptimeMs = (ulong)time.GetElapsedTime(_started).TotalMilliseconds,
            DiskFreeBytes = (ulong)free,
            DiskTotalBytes = (ulong)total,
            Backups = backups is not { Newest: var newest } ? null : new ScheduledBackups
            {
                Storage = options.Backup.Storage,
                IntervalMs = (ulong)options.Backup.Interval.TotalMilliseconds,
                Keep = (ulong)options.Backup.Keep,
                NewestId = newest?.Id ?? "",
                NewestBytes = (ulong)(newest?.Manifest.Bytes ?? 0),
            },
        };
    }

    private List<HealthFinding> Problems()
    {
        string[] unreachable = [.. groups.Site.Unreachable];
        IReadOnlyList<string> reasons = readiness.LocalReasons();
        bool mayBeOwnFault = progress.Yields || 2 * unreachable.Length >= groups.Site.Nodes.Length;
        List<HealthFinding> found =
        [
            .. Findings.Of(Kind.NodeUnreachable, unreachable),
            .. Findings.Of(Kind.NotReady, Stall(reasons.Count == 0).Concat(reasons).Concat(readiness.MissingTables()).Except(unreachable)),
            .. Findings.Of(Kind.Cloned, groups.Site.Clones),
            .. repairs.Problems(),
            .. Findings.Of(Kind.Lagging, readiness.Cycles().Except(reasons)),
            .. leadershipCheck.Run(mayBeOwnFault),
            .. Findings.Of(Kind.NotAdmitted, status.WaitingSites()),
            .. ExpiringCertificates(),
            .. loops.List().Select(static loop => Findings.Of(Kind.Other, $"background work keeps failing: {loop.Component}", loop.Error)),
            .. FailingDisk(),
        ];
        if (backups?.Failure is { } failure)
            found.Add(Findings.Of(Kind.Backup, "the last scheduled backup failed", failure));
        if (backups?.MissingTables is [_, ..] missing)
            found.Add(Findings.Of(Kind.Backup, "the last scheduled backup is incomplete", $"it lacks table {string.Join(", ", missing)}"));
        if (backups?.PruningProblem is { } pruning)
            found.Add(Findings.Of(Kind.Backup, "old backups cannot be pruned", pruning));
        if (clocks.Describe(ClockSkew.Upstream) is { } skew)
            found.Add(Findings.Of(Kind.ClockSkew, $"its clock is {skew} that of the upstream site"));
        foreach (IssuerKeys issuer in issuers?.Keys ?? [])
        {
            if (issuer.Problem is not { } problem)
                continue;
            string effect = issuer.Current is null ? "nobody can sign in with it" : "tokens are checked with the keys fetched earlier";
            found.Add(Findings.Of(Kind.Other, $"the keys of {issuer.Option} cannot be updated, so {effect}", problem));
        }

        return found;
    }

    private IEnumerable<HealthFinding> ExpiringCertificates()
    {
        DateTimeOffset now = time.GetUtcNow();
        return certificates().Where(one => one.NotAfter - now < CertificateNotice).Select(one =>
            Findings.Of(Kind.Certificate, $"a certificate {(one.NotAfter < now ? "expired" : "expires")} at {one.NotAfter:u}", one.File));
    }

    private IEnumerable<HealthFinding> FailingDisk()
    {
        if (directory.LogDamage is { } damage)
            yield return Findings.Of(Kind.DiskFailing, "the Raft log is damaged, and has not been repaired", damage);
        if (directory.Repairs.Recent(time.GetUtcNow()) is { Count: >= RepairHistory.AlertCount } repairs)
        {
            yield return Findings.Of(
                Kind.DiskFailing, $"damaged files were repaired {repairs.Count} times within a day", string.Join(", ", repairs.Distinct()));
        }
    }
}
