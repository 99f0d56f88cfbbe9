using System.CommandLine;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta site list</c>: shows all sites, which one leads, and how far the others lag.</summary>
internal static class SiteListCommand
{
    // Sites report every two seconds.
    private const ulong SilentMilliseconds = 10_000;
    private const string Leads = "leads";
    private const string UpToDate = "up to date";

    private static readonly string[] Columns =
        ["site", "state", "staleness_ms", "behind_bytes", "late_tables", "tables", "nodes", "reported_ms"];

    public static Command Create(CommonOptions common)
    {
        Command command = new(
            "list",
            "Show all sites: which one leads, and how far the others are behind. Exit code 1 if a site is silent, late or has a problem. "
                + "The console of every node, at its rest.address, shows the same.");
        return common.Runs(command, async (run, token) =>
        {
            SitesResponse reply = await run.Client.Site.SitesAsync(token);
            await run.PrintRowsAsync(Columns, reply.Sites.Select(Row));
            foreach (SiteReport site in reply.Sites)
            {
                foreach (string reason in site.Problems
                    .Concat(site.Stalest.Select(static table => table.Following.Reason).Where(static reason => reason.Length > 0))
                    .Distinct())
                    run.Warn($"{site.Name}: {reason}");
            }

            return reply.Sites.All(static site => State(site) is Leads or UpToDate) ? ExitCode.Ok : ExitCode.Failed;
        });
    }

    private static string State(SiteReport site) =>
        !site.HasAgeMs || site.AgeMs > SilentMilliseconds ? "silent"
        : site.LateTables > 0 ? "behind"
        : site.Problems.Count > 0 || site.NodesConnected < site.Nodes ? "has a problem"
        : site.Leads ? Leads : UpToDate;

    private static object?[] Row(SiteReport site) =>
        [
            site.Name, State(site), site.HasStalenessMs ? site.StalenessMs : null, site.BehindBytes, site.LateTables, site.Tables,
            $"{site.NodesConnected}/{site.Nodes}", site.HasAgeMs ? site.AgeMs : null,
        ];
}
