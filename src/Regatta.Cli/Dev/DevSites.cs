using Regatta.Cli.Nodes;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Node.Startup;

namespace Regatta.Cli.Dev;

/// <summary>Reports the state of the sites that <c>regatta dev</c> runs, and injects faults into them. Not thread-safe.</summary>
internal sealed class DevSites(StartedNodes nodes, DevNetwork network)
{
    public IEnumerable<string> Names => Sites.Select(static site => site.Key);

    private IEnumerable<IGrouping<string, StartedNode>> Sites => nodes.All.GroupBy(static node => node.Options.ClusterName);

    /// <summary>Returns the --context name for a dev site. The prefix prevents a mix-up with a real site of the same name.</summary>
    public static string ContextOf(string site) => "dev-" + site;

    public Dictionary<string, SavedContext> Contexts() => Sites.ToDictionary(
        static site => ContextOf(site.Key),
        static site => new SavedContext { Endpoints = string.Join(',', site.Select(static node => node.Node.ApiAddress.EndPoint)) });

    /// <summary>Renders a text table of each site's state and its nodes' addresses.</summary>
    public string Describe() =>
        TableText.Render(["SITE", "STATE", "CONTEXT", "GRPC", "HTTP AND CONSOLE", "ETCD"], Sites.SelectMany(Rows)).TrimEnd('\n');

    /// <exception cref="CommandException">There is no such site, or it cannot be restarted.</exception>
    public async Task ApplyAsync(DevRequest request, CancellationToken stop)
    {
        if (request.Site is { } name && !Names.Contains(name))
            throw CommandException.Usage($"there is no site {name}", "the sites are " + string.Join(", ", Names));
        string[] chosen = request.Site is null ? [.. Names] : [request.Site];
        foreach (Uplink uplink in chosen.Select(network.UplinkOf))
        {
            switch (request.Action)
            {
                case DevAction.Delay:
                    uplink.Delay = request.Delay;
                    break;
                // Kill also cuts the site's network link first, so that the site cannot replicate its last writes while it stops.
                case DevAction.Cut or DevAction.Kill:
                    await uplink.CutAsync();
                    break;
                case DevAction.Heal:
                    uplink.Heal();
                    break;
            }
        }
        if (request.Action == DevAction.Kill)
            await nodes.KillAsync(node => chosen.Contains(node.ClusterName));
        else if (request.Action == DevAction.Heal)
            await RestartAsync(chosen, stop);
    }

    private async Task RestartAsync(string[] sites, CancellationToken stop)
    {
        try
        {
            await nodes.RestartAsync(node => sites.Contains(node.ClusterName), stop);
        }
        catch (NodeStartException e)
        {
            throw new CommandException(ExitCode.Failed, e.Message, "fix the cause and run the command again");
        }
    }

    private IEnumerable<string[]> Rows(IGrouping<string, StartedNode> site)
    {
        string state = network.UplinkOf(site.Key) switch
        {
            _ when site.First().IsKilled => "down",
            { Cut.IsCancellationRequested: true } => "cut off",
            { Delay.TotalMilliseconds: > 0 and var delay } => $"delayed {delay:0}ms",
            _ => "up",
        };
        return site.Select(string[] (one, index) =>
        [
            .. index == 0 ? (string[])[site.Key, state, ContextOf(site.Key)] : ["", "", ""],
            $"{one.Node.ApiAddress.EndPoint}", $"{one.Node.RestAddress}", $"{one.Node.EtcdAddresses.Single().Value.EndPoint}",
        ]);
    }
}
