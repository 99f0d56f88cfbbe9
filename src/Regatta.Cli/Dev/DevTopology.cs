using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Dev;

/// <param name="FirstSiteNodeCount">Number of nodes in the first site; every other site has one.</param>
/// <param name="SiteNames">The names of the sites. The first starts as the leader site.</param>
internal sealed record DevTopology(int FirstSiteNodeCount, IReadOnlyList<string> SiteNames)
{
    private const int MaxSites = 10;

    public int SiteCount => SiteNames.Count;

    public bool IsFirstSiteMultiNode => FirstSiteNodeCount > 1;

    /// <summary>The zero-based site index and the node ID of every node.</summary>
    public IEnumerable<(int Site, int Node)> AllNodes =>
        [
            .. Enumerable.Range(1, FirstSiteNodeCount).Select(static node => (0, node)),
            .. Enumerable.Range(1, SiteCount - 1).Select(static site => (site, 1)),
        ];

    /// <param name="sites">The number of sites, or their names separated by commas.</param>
    /// <exception cref="CommandException">Either value is invalid.</exception>
    public static DevTopology Parse(int nodes, string sites)
    {
        if (nodes is not (1 or 3 or 5))
            throw CommandException.UsageError($"--nodes must be 1, 3 or 5, not {nodes}");
        if (int.TryParse(sites, out int count))
        {
            if (count is >= 1 and <= MaxSites)
                return new DevTopology(nodes, [.. Enumerable.Range(0, count).Select(static site => $"site-{site}")]);
            throw CommandException.UsageError($"--sites must be from 1 to {MaxSites}, not {count}");
        }

        string[] names = CommaList.Split(sites);
        if (names.Length is 0 or > MaxSites)
            throw CommandException.UsageError($"--sites must list 1 to {MaxSites} names, not {names.Length}");
        if (names.Distinct().Count() != names.Length)
            throw CommandException.UsageError($"--sites must list different names, but '{sites}' repeats one");
        if (names.FirstOrDefault(static name => !IsValidName(name)) is { } invalid)
            throw CommandException.UsageError(
                $"--sites: '{invalid}' is not a valid site name",
                "start with a letter, and use only letters, digits and dashes; for example, --sites eu,us,asia");
        return new DevTopology(nodes, names);
    }

    private static bool IsValidName(string name) =>
        char.IsAsciiLetter(name[0]) && name.All(static c => char.IsAsciiLetterOrDigit(c) || c == '-');
}
