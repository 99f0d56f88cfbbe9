using Regatta.Protocol.V1Ext;
using Regatta.Security;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Sites.Reports;

/// <summary>
/// Finds two processes that run as the same node, such as two machines from one disk image. All times use the clock of
/// <see cref="LatestReports.Now"/>. Thread-safe.
/// </summary>
/// <remarks>
/// For each process, <c>start &lt;= FirstHeard</c> and <c>Alive &lt;= end</c>. Two processes overlap if each was alive after the other was
/// first heard. That never holds for a restart, in whatever order its reports arrive.
/// </remarks>
internal sealed class CloneDetector
{
    private const int MaxProcessesInAll = 10_000;
    private const int MaxProcesses = 16;
    private const int MaxAddressLength = 100;

    private static readonly TimeSpan ProcessTtl = TimeSpan.FromMinutes(1);
    private static readonly TimeSpan ClockDrift = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan MinCallGap = TimeSpan.FromSeconds(5);

    private readonly Dictionary<string, List<Process>> _bySite = [];
    private readonly Lock _gate = new();
    private TimeSpan _nextSweep;
    private int _processes;

    /// <summary>The finding about a clone in a site's report, if the report is recent.</summary>
    public static IEnumerable<HealthFinding> FindingsIn(SiteReport site) =>
        site.Findings.Where(finding => finding.Kind == Kind.Cloned && !Diagnosis.IsSilent(site));

    /// <summary>Records who made a report. Returns the report, or a copy with a finding, which then travels to the leader site.</summary>
    /// <param name="made">A lower bound on the time at which the report was made.</param>
    public SiteReport Check(SiteReport report, TimeSpan made, TimeSpan now)
    {
        lock (_gate)
        {
            if (report.Reporter is not { } reporter || now - made > ProcessTtl || ProcessesOf(report, now) is not { } known)
                return report;
            Find(known, reporter.NodeId, reporter.Id, report.Endpoint, now)?.RecordAlive(made);
            if (known.Find(process => known.Exists(process.Overlaps)) is not { } first || FindingsIn(report).Any())
                return report;
            HealthFinding finding = Findings.Of(
                Kind.Cloned, $"two machines run as node {first.NodeId}, at {first.Address} and {known.Find(first.Overlaps)!.Address}");
            // Without an edition the next report arrives in full, so the finding ends with its cause.
            return new SiteReport(report) { Edition = 0, Findings = { finding } };
        }
    }

    /// <summary>Records a call from a node of the site. This covers the nodes that do not make the site's reports.</summary>
    public void RecordCall(SiteReport site, Protocol.Replication.SiteNode node, TimeSpan now)
    {
        lock (_gate)
        {
            if (node.ProcessId == 0 || ProcessesOf(site, now) is not { } known)
                return;
            Process? process = Find(known, node.NodeId, node.ProcessId, node.Address, now);
            // Calls are not dated, and can arrive late in a burst. So one only shows that the process was alive at a much earlier call.
            if (process is null || now - process.LastCall < MinCallGap)
                return;
            process.RecordAlive(process.LastCall);
            process.LastCall = now;
        }
    }

    private Process? Find(List<Process> known, ulong nodeId, ulong id, string address, TimeSpan now)
    {
        if (known.Find(process => process.Id == id) is { } found)
            return found;
        if (known.Count == MaxProcesses)
            known.Remove(known.MinBy(static process => process.Alive)!);
        else if (_processes < MaxProcessesInAll)
            _processes++;
        else
            return null;
        string shown = UntrustedText.Line(address, MaxAddressLength);
        known.Add(new Process(nodeId, id, shown.Length > 0 ? shown : "an unknown address", now));
        return known[^1];
    }

    private List<Process>? ProcessesOf(SiteReport site, TimeSpan now)
    {
        if (now >= _nextSweep)
            Sweep(now);
        // A copy of only a joined node's key gets another site id, but has the same name.
        string key = site is { Reporter.HasJoined: true, Name.Length: <= TableName.MaxLength } ? "name " + site.Name : site.Id.ToBase64();
        return _bySite.GetValueOrDefault(key) ?? (_processes < MaxProcessesInAll ? _bySite[key] = [] : null);
    }

    private void Sweep(TimeSpan now)
    {
        _nextSweep = now + (ProcessTtl / 6);
        foreach ((string site, List<Process> known) in _bySite)
        {
            _processes -= known.RemoveAll(process => process.Alive < now - ProcessTtl && process.LastCall < now - ProcessTtl);
            if (known.Count == 0)
                _bySite.Remove(site);
        }
    }

    private sealed record Process(ulong NodeId, ulong Id, string Address, TimeSpan FirstHeard)
    {
        public TimeSpan Alive { get; private set; } = TimeSpan.MinValue;

        public TimeSpan LastCall { get; set; } = FirstHeard;

        public void RecordAlive(TimeSpan time) => Alive = time > Alive ? time : Alive;

        public bool Overlaps(Process other) =>
            other.NodeId == NodeId && other.Id != Id && Alive > other.FirstHeard + ClockDrift && other.Alive > FirstHeard + ClockDrift;
    }
}
