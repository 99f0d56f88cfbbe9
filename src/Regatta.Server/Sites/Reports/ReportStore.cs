using System.Collections.Concurrent;
using Regatta.Server.Options;

namespace Regatta.Server.Sites.Reports;

/// <summary>A node without the right <c>promote</c> that sends reports. Its reports may fill only a part of the store.</summary>
/// <param name="Identity">The names in its certificate.</param>
internal sealed record ReportSource(string Identity, bool IsRelay);

/// <summary>
/// Holds one report per site in bounded memory. Only sites that have stopped reporting are evicted, so reports for fake sites cannot
/// displace a live site. Thread-safe.
/// </summary>
/// <param name="maxBytes">The limit on the memory of all reports.</param>
internal sealed class ReportStore(long maxBytes)
{
    private const int MostSites = 10_000;
    private const int MostPerName = 1_000;

    // Larger reports cannot use the last quarter of the store, so they cannot crowd out small ones.
    private const int SmallBytes = 16 << 10;

    // The reports of one name, one edge site or one relay may use 1/N of the store.
    private const int NameDivisor = 8;
    private const int EdgeDivisor = 5;
    private const int RelayDivisor = 2;

    // Eviction scans all reports, so it is batched and rate-limited. A flood of new reports must not cause one scan each.
    private const int EvictedAtOnce = 100;
    private static readonly TimeSpan EvictionInterval = TimeSpan.FromSeconds(1);

    private readonly ConcurrentDictionary<Guid, DatedReport> _bySite = new();
    private readonly Dictionary<string, (int Sites, long Bytes)> _perName = [];
    private readonly Dictionary<ReportSource, (int Sites, long Bytes)> _perSource = [];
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
            // A copy from a peer or from the upstream still counts against the original sender.
            if (added.Source is null && known?.Source is { } source)
                added = added with { Source = source };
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
        if (name != ServerOptions.DefaultClusterName
            && Exceeds(_perName.GetValueOrDefault(name), name == known?.Report.Name, MostPerName, maxBytes / NameDivisor))
            return one => one.Report.Name == name;
        int divisor = added.Source is { IsRelay: true } ? RelayDivisor : EdgeDivisor;
        if (added.Source is { } source
            && Exceeds(_perSource.GetValueOrDefault(source), source == known?.Source, MostSites / divisor, maxBytes / divisor))
            return one => one.Source == source;
        long limit = added.Bytes > SmallBytes ? maxBytes / 4 * 3 : maxBytes;
        return Exceeds((_bySite.Count, _bytes), known is not null, MostSites, limit) ? static _ => true : null;

        bool Exceeds((int Sites, long Bytes) used, bool replaces, int sites, long bytes) => replaces
            ? added.Bytes > known!.Bytes && used.Bytes - known.Bytes + added.Bytes > bytes
            : used.Sites >= sites || used.Bytes + added.Bytes > bytes;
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
        _bytes += sign * report.Bytes;
        CountIn(_perName, report.Report.Name);
        if (report.Source is { } source)
            CountIn(_perSource, source);

        void CountIn<TKey>(Dictionary<TKey, (int Sites, long Bytes)> usage, TKey key)
            where TKey : notnull
        {
            usage.Remove(key, out (int Sites, long Bytes) used);
            if (used.Sites + sign > 0)
                usage[key] = (used.Sites + sign, used.Bytes + (sign * report.Bytes));
        }
    }
}
