using Regatta.Cli.Nodes;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Node.Startup;

namespace Regatta.Cli.Dev;

/// <summary>Reports the state of the sites that <c>regatta dev</c> runs, and injects faults into them. Not thread-safe.</summary>
internal sealed class DevSiteController(InProcessNodes nodes, SimulatedDevNetwork network)
{
    public IEnumerable<string> SiteNames => Sites.Select(static site => site.Key);

    private IEnumerable<IGrouping<string, StartedNode>> Sites => nodes.All.GroupBy(static node => node.Options.ClusterName);

    /// <summary>The prefix prevents a mix-up with a real site of the same name.</summary>
    public static string GetContextName(string site) => "dev-" + site;

    public Dictionary<string, SavedContext> GetCliContexts() => Sites.ToDictionary(
        static site => GetContextName(site.Key),
        static site => new SavedContext { Endpoints = string.Join(',', site.Select(static node => node.Node.ApiAddress.EndPoint)) });

    public string RenderStatusTable() =>
        AlignedColumnFormatter.Render(["SITE", "STATE", "CONTEXT", "GRPC", "HTTP AND CONSOLE", "ETCD"], Sites.SelectMany(ToRows))
            .TrimEnd('\n');

    public void WriteAddresses(BufferedOutput output, OutputFormat format) => ResultPrinter.Write(
        output, format, ["site", "grpc", "http", "etcd"],
        nodes.All.Select(static object?[] (node) => [node.Options.ClusterName, .. GetAddresses(node)]));

    /// <exception cref="CommandException">There is no such site, or it cannot be restarted.</exception>
    public async Task ApplyFaultAsync(DevRequest request, CancellationToken stop)
    {
        if (request.Site is { } name && !SiteNames.Contains(name))
            throw CommandException.UsageError($"there is no site {name}", "the sites are " + string.Join(", ", SiteNames));
        string[] targetSites = request.Site is null ? [.. SiteNames] : [request.Site];
        foreach (SimulatedSiteLink uplink in targetSites.Select(network.GetUplink))
        {
            switch (request.Action)
            {
                case DevFaultAction.Delay:
                    uplink.InjectedLatency = request.Delay;
                    break;
                // Kill also cuts the site's network link first, so that the site cannot replicate its last writes while it stops.
                case DevFaultAction.Cut or DevFaultAction.Kill:
                    await uplink.DisconnectAsync();
                    break;
                case DevFaultAction.Heal:
                    uplink.Heal();
                    break;
            }
        }
        if (request.Action == DevFaultAction.Kill)
            await nodes.KillAsync(node => targetSites.Contains(node.ClusterName));
        else if (request.Action == DevFaultAction.Heal)
            await RestartAsync(targetSites, stop);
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

    private IEnumerable<string[]> ToRows(IGrouping<string, StartedNode> site)
    {
        string state = network.GetUplink(site.Key) switch
        {
            _ when site.First().IsKilled => "down",
            { Disconnected.IsCancellationRequested: true } => "cut off",
            { InjectedLatency.TotalMilliseconds: > 0 and var delay } => $"delayed {delay:0}ms",
            _ => "up",
        };
        return site.Select(string[] (node, index) =>
        [
            .. index == 0 ? (string[])[site.Key, state, GetContextName(site.Key)] : ["", "", ""],
            .. GetAddresses(node),
        ]);
    }

    private static string[] GetAddresses(StartedNode node) =>
        [$"{node.Node.ApiAddress.EndPoint}", $"{node.Node.RestAddress}", $"{node.Node.EtcdAddresses.Single().Value.EndPoint}"];
}
