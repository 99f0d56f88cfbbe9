using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Sites.Staleness;

namespace Regatta.Server.Sites.Reports;

/// <summary>A site's health report and the time at which it was made. The report is shared, so do not modify it.</summary>
/// <param name="Made">A lower bound on the time at which the report was made, on the clock of <see cref="LatestReports.Now"/>.</param>
/// <param name="GoesUp">Whether to forward the report to the upstream. True if this node made it, or got it from a downstream site.</param>
internal sealed record DatedReport(SiteReport Report, TimeSpan Made, bool GoesUp)
{
    /// <summary>The report's memory, rounded up to KiB, so that a full store rarely refuses one whose numbers have grown.</summary>
    public long Bytes { get; } = (ReportSanitizer.HeapBytes(Report) + 1023) & ~1023L;

    /// <summary>The sender whose limit the report counts against, or null if the sender is trusted.</summary>
    public ReportSource? Source { get; init; }

    public bool IsRecentAt(TimeSpan now) => (now - Made).TotalMilliseconds <= Diagnosis.SilentMilliseconds;
}

/// <summary>
/// Keeps each site's latest health report in memory. A report's age can be overestimated but never underestimated, so values derived from
/// it are upper bounds. All times use the clock of <see cref="Now"/>. Thread-safe.
/// </summary>
/// <param name="maxBytes">The limit on the memory of all reports.</param>
internal sealed class LatestReports(TimeProvider time, long maxBytes)
{
    private const ulong OldestMs = 1UL << 40;

    private readonly ReportStore _known = new(maxBytes);
    private readonly CloneDetector _clones = new();
    private readonly ByteString _clock = CommandMessages.Id(Guid.NewGuid());
    private readonly long _started = time.GetTimestamp();

    /// <summary>Uses at most an eighth of the heap's limit, and at most 256 MiB.</summary>
    public LatestReports(TimeProvider time)
        : this(time, Math.Min(GC.GetGCMemoryInfo().TotalAvailableMemoryBytes / 8, 256 << 20))
    {
    }

    /// <summary>Monotonic time since this node started.</summary>
    public TimeSpan Now => time.GetElapsedTime(_started);

    public IEnumerable<DatedReport> Stored => _known.BySite.Select(static one => one.Value);

    /// <summary>The reports that are at most ten seconds old. A site whose report is older counts as silent.</summary>
    public IEnumerable<DatedReport> Recent => Stored.Where(IsRecent);

    /// <summary>
    /// Returns <see cref="Now"/> as a message for a downstream site. That site then timestamps its reports by this node's clock, so that
    /// this node can tell how old they are.
    /// </summary>
    public ClockReading ReadClock() => new() { Clock = _clock, Ms = (long)Now.TotalMilliseconds };

    /// <summary>Returns copies of all reports, with their ages brought up to date.</summary>
    public Dictionary<Guid, SiteReport> All() =>
        _known.BySite.ToDictionary(static one => one.Key, one => WithAge(one.Value.Report, Now - one.Value.Made));

    public bool IsRecent(DatedReport report) => report.IsRecentAt(Now);

    public bool IsSilent(Guid site) => !_known.BySite.TryGetValue(site, out DatedReport? report) || !IsRecent(report);

    /// <summary>
    /// Returns the reports along the chain of upstreams from the given site to the leader site. Stops at the first site whose report is
    /// missing.
    /// </summary>
    public List<DatedReport> PathFrom(ByteString site)
    {
        List<DatedReport> path = [];
        for (HashSet<ByteString> seen = []; seen.Add(site) && Find(site) is { } next; site = next.Report.Upstream)
            path.Add(next);
        return path;
    }

    /// <summary>The leader site at the end of a site's chain of upstreams, or null if its report is missing or not recent.</summary>
    public Guid? RecentLeaderSite(Guid site) =>
        PathFrom(CommandMessages.Id(site)) is [.., { Report.Leads: true } top] && IsRecent(top) ? CommandMessages.Id(top.Report.Id) : null;

    /// <summary>Stores the health report that this node has created for its own site.</summary>
    public void AddOwn(SiteReport report, TimeSpan made) => Add(report, made, goesUp: true, source: null, isOwn: true);

    /// <summary>Stores the health reports that this node requested from another node, unless it already has newer ones.</summary>
    /// <param name="asked">
    /// When the request was sent. Each report's stated age is taken as its age at that time, so that a slow reply cannot make the report
    /// look fresher.
    /// </param>
    /// <exception cref="InvalidDataException">A site's id is malformed.</exception>
    public void AddAnswers(ReportDelta? delta, TimeSpan asked) => Add(delta, asked, goesUp: false, source: null);

    /// <summary>Stores the reports that a downstream site has pushed, unless this node already has newer ones.</summary>
    /// <param name="timeout">
    /// The sender's call timeout. If the batch has no timestamp from this node's clock, it is assumed to have been in transit this long.
    /// </param>
    /// <returns>
    /// The ids of the sites whose reports must be resent in full, because this node lacks the version that their delta refers to.
    /// </returns>
    /// <exception cref="InvalidDataException">A site's id is malformed.</exception>
    public List<ByteString> AddPushed(ReportBatch batch, TimeSpan timeout, ReportSource? source) => Add(
        batch.Delta,
        batch.NotBefore is { } reading && reading.Clock == _clock
            ? TimeSpan.FromMilliseconds(Math.Clamp(reading.Ms, 0, (long)Now.TotalMilliseconds))
            : Now - timeout,
        goesUp: true, source);

    /// <summary>
    /// Returns a copy of a report that accounts for the time that has passed. Its age is raised to the given value, and its staleness and
    /// backup age grow by the same amount. The age is never lowered.
    /// </summary>
    public static SiteReport WithAge(SiteReport report, TimeSpan age)
    {
        SiteReport aged = new(report) { AgeMs = Math.Max(report.AgeMs, (ulong)Freshness.Milliseconds(age)) };
        ulong passed = aged.AgeMs - report.AgeMs;
        if (aged.HasStalenessMs)
            aged.StalenessMs += passed;
        if (aged.HasBackupAgeMs)
            aged.BackupAgeMs += passed;
        foreach (FollowedTable table in aged.Stalest.Where(static table => table.Following is { HasStalenessMs: true }))
            table.Following.StalenessMs += passed;
        return aged;
    }

    /// <summary>Records a call from a node of another site, whose identity has been checked.</summary>
    public void RecordCall(Protocol.Replication.SiteNode node)
    {
        if (Find(node.Site) is { } known)
            _clones.RecordCall(known.Report, node, Now);
    }

    /// <summary>Whether two machines run as one node of the site.</summary>
    public bool IsCloned(ByteString site) => Find(site) is { } known && IsRecent(known) && CloneDetector.FindingsIn(known.Report).Any();

    public DatedReport? Find(ByteString site) => site.Length == 16 ? _known.BySite.GetValueOrDefault(CommandMessages.Id(site)) : null;

    private List<ByteString> Add(ReportDelta? delta, TimeSpan asOf, bool goesUp, ReportSource? source)
    {
        List<ByteString> unknown = [];
        foreach (SiteReport report in delta?.Reports.Select(ReportSanitizer.Sanitize).OfType<SiteReport>() ?? [])
            Add(report, asOf, goesUp, source);
        // Each renewal copies a report, so repeated ones would multiply the cost of a small request.
        foreach (ReportRenewal renewal in delta?.Renewals.DistinctBy(static renewal => renewal.Site) ?? [])
        {
            if (Find(renewal.Site)?.Report is { Edition: not 0 } known && known.Edition == renewal.Edition)
                Add(ReportDeltas.Renewed(known, renewal), asOf, goesUp, source);
            else
                unknown.Add(renewal.Site);
        }

        return unknown;
    }

    /// <summary>Converts a report's age to a creation time on this node's clock, and stores the report.</summary>
    /// <param name="asOf">A lower bound on the time at which the report's age was measured.</param>
    private void Add(SiteReport report, TimeSpan asOf, bool goesUp, ReportSource? source, bool isOwn = false)
    {
        Guid site = CommandMessages.Id(report.Id);
        // Skip a report without an age: it is only a placeholder for a site. Also skip one whose age is large enough to overflow below,
        // because the exception would fail the whole batch of reports.
        if (!report.HasAgeMs || report.AgeMs > OldestMs)
            return;
        TimeSpan made = asOf - TimeSpan.FromMilliseconds(report.AgeMs);
        DatedReport dated = new(_clones.Check(report, made, Now), made, goesUp) { Source = source };
        _known.Add(site, dated, isOwn, Now);
    }
}
