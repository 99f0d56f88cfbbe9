using System.Globalization;
using System.Text.RegularExpressions;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Fleet;

/// <summary>The kernel's count of TCP payload, in both directions, between a single-node site and other sites. Needs <c>ss</c>.</summary>
internal sealed partial class SiteTraffic(Dictionary<string, long> connections)
{
    private readonly Dictionary<string, long> _connections = connections;

    public static async Task<SiteTraffic> ReadAsync(Site site)
    {
        string sockets = await Site.RunAsync("ss", "-tinpHO", "state", "established", $"sport != :{site.Endpoints[0].Port}");
        return new(sockets.Split('\n').Where(line => line.Contains($"pid={site.Pids[0]},", StringComparison.Ordinal)).ToDictionary(
            static line => string.Join(' ', line.Split(' ', StringSplitOptions.RemoveEmptyEntries)[2..4]),
            static line =>
                Counters().Matches(line).Sum(static match => long.Parse(match.Groups[1].ValueSpan, CultureInfo.InvariantCulture))));
    }

    /// <summary>Leaves out connections that have closed meanwhile.</summary>
    public long BytesSince(SiteTraffic before) => _connections.Sum(pair => pair.Value - before._connections.GetValueOrDefault(pair.Key));

    [GeneratedRegex(@"bytes_(?:acked|received):(\d+)")]
    private static partial Regex Counters();
}
