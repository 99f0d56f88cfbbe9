using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Health.Reports;

/// <summary>The report is shared, so do not modify it.</summary>
/// <param name="CreatedAt">
/// A lower bound on the time at which the report was made, on the clock of <see cref="HealthReportCache.Uptime"/>.
/// </param>
/// <param name="ShouldForward">
/// Whether to forward the report to the upstream. True if this node made it, or got it from a downstream site.
/// </param>
internal sealed record TimestampedReport(SiteReport Report, TimeSpan CreatedAt, bool ShouldForward)
{
    /// <summary>The report's memory, rounded up to KiB, so that a full store rarely refuses one whose numbers have grown.</summary>
    public long MemoryBytes { get; } = (ReportSanitizer.EstimateHeapBytes(Report) + 1023) & ~1023L;

    /// <summary>The sender whose limit the report counts against, or null if the sender is trusted.</summary>
    public UnprivilegedReportSender? Source { get; init; }

    public bool IsRecentAt(TimeSpan now) => (now - CreatedAt).TotalMilliseconds <= HealthDiagnosis.SilenceTimeoutMs;
}

/// <summary>
/// Keeps each site's latest health report in memory. A report's age can be overestimated but never underestimated, so values derived from
/// it are upper bounds. All times use the clock of <see cref="Uptime"/>. Thread-safe.
/// </summary>
/// <param name="maxBytes">The limit on the memory of all reports.</param>
internal sealed class HealthReportCache(TimeProvider time, long maxBytes)
{
    private const ulong MaxValidAgeMs = 1UL << 40;

    private readonly ReportStore _store = new(maxBytes);
    private readonly ClonedNodeDetector _duplicateDetector = new();
    private readonly ByteString _clockId = CommandProtoMapper.Id(Guid.NewGuid());
    private readonly long _startedAt = time.GetTimestamp();

    /// <summary>Uses at most an eighth of the heap's limit, and at most 256 MiB.</summary>
    public HealthReportCache(TimeProvider time)
        : this(time, Math.Min(GC.GetGCMemoryInfo().TotalAvailableMemoryBytes / 8, 256 << 20))
    {
    }

    /// <summary>Monotonic time since this node started.</summary>
    public TimeSpan Uptime => time.GetElapsedTime(_startedAt);

    public IEnumerable<TimestampedReport> AllReports => _store.BySite.Select(static pair => pair.Value);

    /// <summary>The reports that are at most ten seconds old. A site whose report is older counts as silent.</summary>
    public IEnumerable<TimestampedReport> Recent => AllReports.Where(IsRecent);

    /// <summary>
    /// Returns <see cref="Uptime"/> as a message for a downstream site. That site then timestamps its reports by this node's clock, so that
    /// this node can tell how old they are.
    /// </summary>
    public ClockReading GetUptimeReading() => new() { Clock = _clockId, Ms = (long)Uptime.TotalMilliseconds };

    /// <summary>Returns copies of all reports, with their ages brought up to date.</summary>
    public Dictionary<Guid, SiteReport> CopyAll() =>
        _store.BySite.ToDictionary(static pair => pair.Key, pair => WithAge(pair.Value.Report, Uptime - pair.Value.CreatedAt));

    public bool IsRecent(TimestampedReport report) => report.IsRecentAt(Uptime);

    /// <param name="uptime">A value of <see cref="Uptime"/>.</param>
    public bool HasReportedSince(Guid site, TimeSpan uptime) => _store.BySite.GetValueOrDefault(site)?.CreatedAt >= uptime;

    public bool IsSilent(Guid site) => !_store.BySite.TryGetValue(site, out TimestampedReport? report) || !IsRecent(report);

    /// <summary>
    /// Returns the reports along the chain of upstreams from the given site to the leader site. Stops at the first site whose report is
    /// missing.
    /// </summary>
    public List<TimestampedReport> UpstreamPathFrom(ByteString site)
    {
        List<TimestampedReport> path = [];
        for (HashSet<ByteString> seen = []; seen.Add(site) && Find(site) is { } next; site = next.Report.Upstream)
            path.Add(next);
        return path;
    }

    /// <summary>The leader site at the end of a site's chain of upstreams, or null if its report is missing or not recent.</summary>
    public Guid? RecentLeaderSite(Guid site)
    {
        if (UpstreamPathFrom(CommandProtoMapper.Id(site)) is [.., { Report.Leads: true } leader] && IsRecent(leader))
            return CommandProtoMapper.Id(leader.Report.Id);
        return null;
    }

    public void AddLocal(SiteReport report, TimeSpan createdAt) => Add(report, createdAt, shouldForward: true, source: null, isLocal: true);

    /// <summary>Stores the health reports that this node requested from another node, unless it already has newer ones.</summary>
    /// <param name="sentAt">
    /// When the request was sent. Each report's stated age is taken as its age at that time, so that a slow reply cannot make the report
    /// look fresher.
    /// </param>
    /// <exception cref="InvalidDataException">A site's id is malformed.</exception>
    public void AddFetched(ReportDelta? delta, TimeSpan sentAt) => Add(delta, sentAt, shouldForward: false, source: null);

    /// <summary>Stores the reports that a downstream site has pushed, unless this node already has newer ones.</summary>
    /// <param name="timeout">
    /// The sender's call timeout. If the batch has no timestamp from this node's clock, it is assumed to have been in transit this long.
    /// </param>
    /// <returns>
    /// The ids of the sites whose reports must be resent in full, because this node lacks the version that their delta refers to.
    /// </returns>
    /// <exception cref="InvalidDataException">A site's id is malformed.</exception>
    public List<ByteString> AddPushed(ReportBatch batch, TimeSpan timeout, UnprivilegedReportSender? source)
    {
        TimeSpan sentAt = Uptime - timeout;
        if (batch.NotBefore is { } reading && reading.Clock == _clockId)
            sentAt = TimeSpan.FromMilliseconds(Math.Clamp(reading.Ms, 0, (long)Uptime.TotalMilliseconds));
        return Add(batch.Delta, sentAt, shouldForward: true, source);
    }

    /// <summary>
    /// Returns a copy of a report that accounts for the time that has passed. Its age is raised to the given value, and its staleness and
    /// backup age grow by the same amount. The age is never lowered.
    /// </summary>
    public static SiteReport WithAge(SiteReport report, TimeSpan age)
    {
        SiteReport aged = new(report) { AgeMs = Math.Max(report.AgeMs, (ulong)ReadFreshnessGate.CeilingMs(age)) };
        ulong elapsedMs = aged.AgeMs - report.AgeMs;
        if (aged.HasStalenessMs)
            aged.StalenessMs += elapsedMs;
        if (aged.HasBackupAgeMs)
            aged.BackupAgeMs += elapsedMs;
        foreach (FollowedTable table in aged.Stalest.Where(static table => table.Following is { HasStalenessMs: true }))
            table.Following.StalenessMs += elapsedMs;
        return aged;
    }

    /// <summary>Records a call from a node of another site, whose identity has been checked.</summary>
    public void RecordCall(Protocol.Replication.SiteNode node)
    {
        if (Find(node.Site) is { } stored)
            _duplicateDetector.RecordCall(stored.Report, node, Uptime);
    }

    /// <summary>Whether two machines run as one node of the site.</summary>
    public bool IsCloned(ByteString site) =>
        Find(site) is { } stored && IsRecent(stored) && ClonedNodeDetector.FindingsIn(stored.Report).Any();

    public TimestampedReport? Find(ByteString site) =>
        site.Length == 16 ? _store.BySite.GetValueOrDefault(CommandProtoMapper.Id(site)) : null;

    private List<ByteString> Add(ReportDelta? delta, TimeSpan asOf, bool shouldForward, UnprivilegedReportSender? source)
    {
        List<ByteString> unknownSites = [];
        foreach (SiteReport report in delta?.Reports.Select(ReportSanitizer.Sanitize).OfType<SiteReport>() ?? [])
            Add(report, asOf, shouldForward, source);
        // Each renewal copies a report, so repeated ones would multiply the cost of a small request.
        foreach (ReportRenewal renewal in delta?.Renewals.DistinctBy(static renewal => renewal.Site) ?? [])
        {
            if (Find(renewal.Site)?.Report is { Edition: not 0 } stored && stored.Edition == renewal.Edition)
                Add(ReportDeltas.ApplyRenewal(stored, renewal), asOf, shouldForward, source);
            else
                unknownSites.Add(renewal.Site);
        }

        return unknownSites;
    }

    /// <summary>Converts a report's age to a creation time on this node's clock, and stores the report.</summary>
    /// <param name="asOf">A lower bound on the time at which the report's age was measured.</param>
    private void Add(SiteReport report, TimeSpan asOf, bool shouldForward, UnprivilegedReportSender? source, bool isLocal = false)
    {
        Guid site = CommandProtoMapper.Id(report.Id);
        // Skip a report without an age: it is only a placeholder for a site. Also skip one whose age is large enough to overflow below,
        // because the exception would fail the whole batch of reports.
        if (!report.HasAgeMs || report.AgeMs > MaxValidAgeMs)
            return;
        TimeSpan createdAt = asOf - TimeSpan.FromMilliseconds(report.AgeMs);
        TimestampedReport timestamped =
            new(_duplicateDetector.RecordAndFlagClones(report, createdAt, Uptime), createdAt, shouldForward) { Source = source };
        _store.Add(site, timestamped, isLocal, Uptime);
    }
}
