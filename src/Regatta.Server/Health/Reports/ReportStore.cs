using System.Collections.Concurrent;
using Regatta.Server.Options;

namespace Regatta.Server.Health.Reports;

/// <summary>A node without the right <c>promote</c> that sends reports. Its reports may fill only a part of the store.</summary>
/// <param name="Identity">The names in its certificate.</param>
internal sealed record UnprivilegedReportSender(string Identity, bool IsRelay);

/// <summary>
/// Holds one report per site in bounded memory. Only sites that have stopped reporting are evicted, so reports for fake sites cannot
/// displace a live site. Thread-safe.
/// </summary>
/// <param name="maxBytes">The limit on the memory of all reports.</param>
internal sealed class ReportStore(long maxBytes)
{
    private const int MaxSites = 10_000;
    private const int MaxSitesPerName = 1_000;

    // Larger reports cannot use the last quarter of the store, so they cannot crowd out small ones.
    private const int MaxSmallReportBytes = 16 << 10;

    // The reports of one name, one edge site or one relay may use 1/N of the store.
    private const int PerSourceShareDivisor = 8;
    private const int EdgeSiteShareDivisor = 5;
    private const int RelayShareDivisor = 2;

    // Eviction scans all reports, so it is batched and rate-limited. A flood of new reports must not cause one scan each.
    private const int EvictionBatchSize = 100;
    private static readonly TimeSpan EvictionInterval = TimeSpan.FromSeconds(1);

    private readonly ConcurrentDictionary<Guid, TimestampedReport> _bySite = new();
    private readonly Dictionary<string, (int Sites, long Bytes)> _usageByName = [];
    private readonly Dictionary<UnprivilegedReportSender, (int Sites, long Bytes)> _usageBySource = [];
    private readonly Lock _gate = new();
    private long _usedBytes;
    private TimeSpan _nextEvictionAt;

    public IReadOnlyDictionary<Guid, TimestampedReport> BySite => _bySite;

    /// <summary>Stores a site's report, unless a newer one is already stored or the store is full.</summary>
    /// <param name="isLocal">Whether this node created the report. If so, it is stored even when the store is full.</param>
    public void Add(Guid site, TimestampedReport incoming, bool isLocal, TimeSpan now)
    {
        lock (_gate)
        {
            TimestampedReport? existing = BySite.GetValueOrDefault(site);
            if (existing?.CreatedAt >= incoming.CreatedAt)
                return;
            // A copy from a peer or from the upstream still counts against the original sender.
            if (incoming.Source is null && existing?.Source is { } source)
                incoming = incoming with { Source = source };
            if (!isLocal && GetEvictionFilter(existing, incoming) is { } canEvict)
            {
                Evict(stored => !ReferenceEquals(stored, existing) && stored.CreatedAt < incoming.CreatedAt && canEvict(stored), now);
                if (GetEvictionFilter(existing, incoming) is not null)
                    return;
            }

            _bySite[site] = incoming;
            UpdateUsage(incoming, 1);
            if (existing is not null)
                UpdateUsage(existing, -1);
        }
    }

    /// <summary>
    /// If a new report would exceed a limit, returns a filter for the reports whose eviction would make room. Null if it fits.
    /// </summary>
    private Func<TimestampedReport, bool>? GetEvictionFilter(TimestampedReport? existing, TimestampedReport incoming)
    {
        string name = incoming.Report.Name;
        if (name != ServerOptions.DefaultClusterName
            && Exceeds(
                _usageByName.GetValueOrDefault(name), name == existing?.Report.Name, MaxSitesPerName, maxBytes / PerSourceShareDivisor))
            return stored => stored.Report.Name == name;
        int divisor = incoming.Source is { IsRelay: true } ? RelayShareDivisor : EdgeSiteShareDivisor;
        if (incoming.Source is { } source
            && Exceeds(_usageBySource.GetValueOrDefault(source), source == existing?.Source, MaxSites / divisor, maxBytes / divisor))
            return stored => stored.Source == source;
        long limit = incoming.MemoryBytes > MaxSmallReportBytes ? maxBytes / 4 * 3 : maxBytes;
        return Exceeds((_bySite.Count, _usedBytes), existing is not null, MaxSites, limit) ? static _ => true : null;

        bool Exceeds((int Sites, long Bytes) used, bool replaces, int sites, long bytes)
        {
            if (replaces)
                return incoming.MemoryBytes > existing!.MemoryBytes && used.Bytes - existing.MemoryBytes + incoming.MemoryBytes > bytes;
            return used.Sites >= sites || used.Bytes + incoming.MemoryBytes > bytes;
        }
    }

    private void Evict(Func<TimestampedReport, bool> canEvict, TimeSpan now)
    {
        if (now < _nextEvictionAt)
            return;
        _nextEvictionAt = now + EvictionInterval;
        foreach ((Guid site, TimestampedReport report) in _bySite
            .Where(pair => !pair.Value.IsRecentAt(now) && canEvict(pair.Value)).OrderBy(static pair => pair.Value.CreatedAt)
            .Take(EvictionBatchSize))
        {
            _bySite.TryRemove(site, out _);
            UpdateUsage(report, -1);
        }
    }

    private void UpdateUsage(TimestampedReport report, int sign)
    {
        _usedBytes += sign * report.MemoryBytes;
        Update(_usageByName, report.Report.Name);
        if (report.Source is { } source)
            Update(_usageBySource, source);

        void Update<TKey>(Dictionary<TKey, (int Sites, long Bytes)> usage, TKey key)
            where TKey : notnull
        {
            usage.Remove(key, out (int Sites, long Bytes) used);
            if (used.Sites + sign > 0)
                usage[key] = (used.Sites + sign, used.Bytes + (sign * report.MemoryBytes));
        }
    }
}
