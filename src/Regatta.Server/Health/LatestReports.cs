using System.Collections.Concurrent;
using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Staleness;

namespace Regatta.Server.Health;

/// <summary>
/// Keeps the latest report of each site, in memory. A report is dated no later than it was made, so its age, and every figure that includes
/// the age, is an upper bound. Times are on the clock of <see cref="Now"/>. Thread-safe.
/// </summary>
internal sealed class LatestReports(TimeProvider time)
{
    private const int MostSites = 1000;

    private readonly ConcurrentDictionary<Guid, (SiteReport Report, TimeSpan Made)> _known = new();
    private readonly ByteString _clock = CommandMessages.Id(Guid.NewGuid());
    private readonly long _started = time.GetTimestamp();

    /// <summary>Monotonic time since this node started.</summary>
    public TimeSpan Now => time.GetElapsedTime(_started);

    /// <summary><see cref="Now"/>, for a site that dates its next report by it.</summary>
    public ClockReading ReadClock() => new() { Clock = _clock, Ms = (long)Now.TotalMilliseconds };

    /// <summary>Copies of all reports, as of now.</summary>
    public Dictionary<Guid, SiteReport> All() =>
        _known.ToDictionary(static one => one.Key, one => WithAge(one.Value.Report, Now - one.Value.Made));

    /// <summary>Keeps a report that this node asked for, unless it has a newer one.</summary>
    /// <param name="asked">When it asked. Counting from the arrival would make a report younger each time it is passed on.</param>
    /// <exception cref="InvalidDataException">The site's id is malformed.</exception>
    public void AddAnswer(SiteReport report, TimeSpan asked) => Add(report, asked - TimeSpan.FromMilliseconds(report.AgeMs));

    /// <summary>Keeps a report that a site sent unasked, unless this node has a newer one.</summary>
    /// <param name="timeout">Of the sender's call; taken as the time in transit if the report is not dated by this node's clock.</param>
    /// <exception cref="InvalidDataException">The site's id or a time is malformed.</exception>
    public void AddPushed(SiteReport report, TimeSpan timeout)
    {
        if (report.AgeMs > int.MaxValue)
            throw new InvalidDataException("the age of the report is out of range");
        if (report.NotBefore is { } reading && reading.Clock == _clock)
            Add(report, TimeSpan.FromMilliseconds(Math.Clamp(reading.Ms, 0, (long)Now.TotalMilliseconds)));
        else
            AddAnswer(report, Now - timeout);
    }

    /// <summary>A copy that is at least this old, with all figures that grow with time brought up to date.</summary>
    public static SiteReport WithAge(SiteReport report, TimeSpan age)
    {
        SiteReport aged = new(report) { AgeMs = Math.Max(report.AgeMs, (ulong)Freshness.Milliseconds(age)), NotBefore = null };
        ulong passed = aged.AgeMs - report.AgeMs;
        if (aged.HasStalenessMs)
            aged.StalenessMs += passed;
        if (aged.HasBackupAgeMs)
            aged.BackupAgeMs += passed;
        foreach (FollowedTable table in aged.Stalest.Where(static table => table.Following is { HasStalenessMs: true }))
            table.Following.StalenessMs += passed;
        return aged;
    }

    private void Add(SiteReport report, TimeSpan made)
    {
        Guid site = CommandMessages.Id(report.Id);
        // A report without an age only says that the site exists.
        if (report.HasAgeMs && (_known.Count < MostSites || _known.ContainsKey(site)))
            _known.AddOrUpdate(site, (report, made), (_, known) => known.Made >= made ? known : (report, made));
    }
}
