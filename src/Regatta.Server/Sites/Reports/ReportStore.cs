using System.Collections.Concurrent;
using Regatta.Server.Options;

namespace Regatta.Server.Sites.Reports;

/// <summary>
/// Holds one report per site in bounded memory. Only sites that have stopped reporting are evicted, so reports for fake sites cannot
/// displace a live site. Thread-safe.
/// </summary>
internal sealed class ReportStore
{
    private const int MostSites = 10_000;
    private const int MostPerName = 1_000;

    // The limit on the total size of all reports. Small reports (see SmallBytes) are accepted even above it, so that large ones cannot
    // crowd them out.
    private const int MostBytes = 64 << 20;
    private const int SmallBytes = 8 << 10;

    // Eviction scans all reports, so it is batched and rate-limited. A flood of new reports must not cause one scan each.
    private const int EvictedAtOnce = 100;
    private static readonly TimeSpan EvictionInterval = TimeSpan.FromSeconds(1);

    private readonly ConcurrentDictionary<Guid, DatedReport> _bySite = new();
    private readonly Dictionary<string, int> _perName = [];
    private readonly Lock _gate = new();
    private long _bytes;
    private TimeSpan _nextEviction;

    public IReadOnlyDictionary<Guid, DatedReport> BySite => _bySite;

    /// <summary>Stores a site's report, unless a newer one is already stored or the store is full.</summary>
    /// <param name="isOwn">Whether this node created the report. If so, it is stored even when the store is full.</param>
    public void Add(Guid site, DatedReport added, bool isOwn, TimeSpan now)
    {
        lock (_gate)
        {
            DatedReport? known = BySite.GetValueOrDefault(site);
            if (known?.Made >= added.Made)
                return;
            if (!isOwn && Rivals(known, added) is { } isRival)
            {
                Evict(one => !ReferenceEquals(one, known) && one.Made < added.Made && isRival(one), now);
                if (Rivals(known, added) is not null)
                    return;
            }

            _bySite[site] = added;
            Count(added, 1);
            if (known is not null)
                Count(known, -1);
        }
    }

    /// <summary>
    /// If a new report would exceed a limit, returns a filter for the reports whose eviction would make room. Null if it fits.
    /// </summary>
    private Func<DatedReport, bool>? Rivals(DatedReport? known, DatedReport added)
    {
        string name = added.Report.Name;
        if (name != known?.Report.Name && name != ServerOptions.DefaultClusterName && _perName.GetValueOrDefault(name) >= MostPerName)
            return one => one.Report.Name == name;
        int growth = added.Bytes - (known?.Bytes ?? 0);
        if (added.Bytes > SmallBytes && growth > 0 && _bytes + growth > MostBytes)
            return static one => one.Bytes > SmallBytes;
        return known is null && _bySite.Count >= MostSites ? static _ => true : null;
    }

    private void Evict(Func<DatedReport, bool> mayGo, TimeSpan now)
    {
        if (now < _nextEviction)
            return;
        _nextEviction = now + EvictionInterval;
        foreach ((Guid site, DatedReport report) in _bySite
            .Where(one => !one.Value.IsRecentAt(now) && mayGo(one.Value)).OrderBy(static one => one.Value.Made).Take(EvictedAtOnce))
        {
            _bySite.TryRemove(site, out _);
            Count(report, -1);
        }
    }

    private void Count(DatedReport report, int sign)
    {
        string name = report.Report.Name;
        _bytes += sign * report.Bytes;
        _perName[name] = _perName.GetValueOrDefault(name) + sign;
        if (_perName[name] == 0)
            _perName.Remove(name);
    }
}
