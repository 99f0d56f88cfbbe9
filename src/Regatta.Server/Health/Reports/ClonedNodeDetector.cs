using Regatta.Protocol.V1Ext;
using Regatta.Security;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Health.Reports;

/// <summary>
/// Finds two processes that run as the same node, such as two machines from one disk image. All times use the clock of
/// <see cref="HealthReportCache.Uptime"/>. Thread-safe.
/// </summary>
/// <remarks>
/// For each process, <c>start &lt;= FirstSeenAt</c> and <c>LastAliveAt &lt;= end</c>. Two processes overlap if each was alive after the
/// other was first heard. That never holds for a restart, in whatever order its reports arrive.
/// </remarks>
internal sealed class ClonedNodeDetector
{
    private const int MaxTotalProcesses = 10_000;
    private const int MaxProcessesPerSite = 16;
    private const int MaxAddressLength = 100;

    private static readonly TimeSpan ProcessTtl = TimeSpan.FromMinutes(1);
    private static readonly TimeSpan MaxClockDrift = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan MinCallGap = TimeSpan.FromSeconds(5);

    private readonly Dictionary<string, List<ObservedProcess>> _processesBySite = [];
    private readonly Lock _gate = new();
    private TimeSpan _nextSweepAt;
    private int _processCount;

    public static IEnumerable<HealthFinding> FindingsIn(SiteReport site) =>
        site.Findings.Where(finding => finding.Kind == Kind.Cloned && !HealthDiagnosis.IsSilent(site));

    /// <summary>Records who made a report. Returns the report, or a copy with a finding, which then travels to the leader site.</summary>
    /// <param name="createdAt">A lower bound on the time at which the report was made.</param>
    public SiteReport RecordAndFlagClones(SiteReport report, TimeSpan createdAt, TimeSpan now)
    {
        lock (_gate)
        {
            if (report.Reporter is not { } reporter || now - createdAt > ProcessTtl || ProcessesOf(report, now) is not { } processes)
                return report;
            GetOrAdd(processes, reporter.NodeId, reporter.Id, report.Endpoint, now)?.RecordAlive(createdAt);
            if (processes.Find(process => processes.Exists(process.Overlaps)) is not { } first || FindingsIn(report).Any())
                return report;
            HealthFinding finding = HealthFindings.Of(
                Kind.Cloned, $"two machines run as node {first.NodeId}, at {first.Address} and {processes.Find(first.Overlaps)!.Address}");
            // Without an edition the next report arrives in full, so the finding ends with its cause.
            return new SiteReport(report) { Edition = 0, Findings = { finding } };
        }
    }

    /// <summary>Records a call from a node of the site. This covers the nodes that do not make the site's reports.</summary>
    public void RecordCall(SiteReport site, Protocol.Replication.SiteNode node, TimeSpan now)
    {
        lock (_gate)
        {
            if (node.ProcessId == 0 || ProcessesOf(site, now) is not { } processes)
                return;
            ObservedProcess? process = GetOrAdd(processes, node.NodeId, node.ProcessId, node.Address, now);
            // Calls are not dated, and can arrive late in a burst. So one only shows that the process was alive at a much earlier call.
            if (process is null || now - process.LastCallAt < MinCallGap)
                return;
            process.RecordAlive(process.LastCallAt);
            process.LastCallAt = now;
        }
    }

    private ObservedProcess? GetOrAdd(List<ObservedProcess> processes, ulong nodeId, ulong id, string address, TimeSpan now)
    {
        if (processes.Find(process => process.Id == id) is { } existing)
            return existing;
        if (processes.Count == MaxProcessesPerSite)
            processes.Remove(processes.MinBy(static process => process.LastAliveAt)!);
        else if (_processCount < MaxTotalProcesses)
            _processCount++;
        else
            return null;
        string safeAddress = UntrustedText.SanitizeLine(address, MaxAddressLength);
        processes.Add(new ObservedProcess(nodeId, id, safeAddress.Length > 0 ? safeAddress : "an unknown address", now));
        return processes[^1];
    }

    private List<ObservedProcess>? ProcessesOf(SiteReport site, TimeSpan now)
    {
        if (now >= _nextSweepAt)
            Sweep(now);
        // A copy of only a joined node's key gets another site id, but has the same name.
        string key = site is { Reporter.HasJoined: true, Name.Length: <= TableName.MaxLength } ? "name " + site.Name : site.Id.ToBase64();
        return _processesBySite.GetValueOrDefault(key) ?? (_processCount < MaxTotalProcesses ? _processesBySite[key] = [] : null);
    }

    private void Sweep(TimeSpan now)
    {
        _nextSweepAt = now + (ProcessTtl / 6);
        foreach ((string site, List<ObservedProcess> processes) in _processesBySite)
        {
            _processCount -=
                processes.RemoveAll(process => process.LastAliveAt < now - ProcessTtl && process.LastCallAt < now - ProcessTtl);
            if (processes.Count == 0)
                _processesBySite.Remove(site);
        }
    }

    private sealed record ObservedProcess(ulong NodeId, ulong Id, string Address, TimeSpan FirstSeenAt)
    {
        public TimeSpan LastAliveAt { get; private set; } = TimeSpan.MinValue;

        public TimeSpan LastCallAt { get; set; } = FirstSeenAt;

        public void RecordAlive(TimeSpan time) => LastAliveAt = time > LastAliveAt ? time : LastAliveAt;

        public bool Overlaps(ObservedProcess other) =>
            other.NodeId == NodeId && other.Id != Id && LastAliveAt > other.FirstSeenAt + MaxClockDrift
            && other.LastAliveAt > FirstSeenAt + MaxClockDrift;
    }
}
