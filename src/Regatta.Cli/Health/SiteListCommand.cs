using System.CommandLine;
using Regatta.Cli.Commands;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;

namespace Regatta.Cli.Health;

/// <summary>
/// <c>regatta site list</c>: lists the sites and their health. It shows more sites than <c>regatta status</c> does, but gives no overall
/// verdict.
/// </summary>
internal static class SiteListCommand
{
    private const int MaxSitesShown = 30;

    public static Command Create(CommonCliOptions common)
    {
        Positional<string?> names = new("SITES", "Only these sites: names, or prefixes followed by *, separated by commas.")
        {
            Arity = ArgumentArity.ZeroOrOne,
        };
        Flag problems = new("--problems", "List only sites whose state is not ok.");
        Flag all = new("--all", "List every site, even if they do not fit on one screen.");
        Command command = new("list", "List the sites, each below its relay. Sites with problems come first.") { names, problems, all };
        return common.SetAction(command, async (run, token) =>
        {
            HealthStatusView view = new(await run.Client.Site.HealthAsync(token), new HealthAdvisor(run.SuggestedFlags));
            string[] patterns = CommaList.Split(run.Get(names) ?? "*");
            SiteStatusView[] matchingSites = [.. view.Sites.Where(site => patterns.Any(pattern => Matches(pattern, site.Report.Name)))];
            if (matchingSites.Length == 0)
                throw new CommandException(
                    ExitCode.Failed, $"no known site matches '{run.Get(names)}'", "run `regatta site list --all` to see the site names");
            SiteStatusView[] sites = [.. matchingSites.Where(site => !run.Get(problems) || site.WorstFinding is not null)];
            SiteListPrinter table = new(view.Tree, run.Context.Clock.GetUtcNow());
            if (run.GetFormat(OutputFormat.Table) == OutputFormat.Table)
                await run.Context.PrintAsync(output => table.Write(output, sites, run.Get(all) ? sites.Length : MaxSitesShown));
            else
                await run.PrintRowsAsync(
                    MachineReadableStatus.SiteColumns, sites.Select(site => MachineReadableStatus.ToRow(site, view.Tree)));
        });
    }

    private static bool Matches(string pattern, string name) =>
        pattern.EndsWith('*') ? name.StartsWith(pattern[..^1], StringComparison.Ordinal) : pattern == name;
}
