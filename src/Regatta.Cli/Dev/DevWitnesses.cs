using Grpc.Core;
using Regatta.Cli.Nodes;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Dev;

/// <summary>
/// Names witnesses for three or more sites of <c>regatta dev</c>, unless the user has named or declined them. Also waits for their lease:
/// after a restart, they grant none for some seconds.
/// </summary>
internal sealed class DevWitnesses(InProcessNodes nodes, CommandContext context)
{
    private const int WitnessCount = 3;

    private static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(100);

    // Sites that are down or cut off must not keep `dev` from becoming ready.
    private static readonly TimeSpan MaxWait = TimeSpan.FromSeconds(30);

    private string[] SiteNames => [.. nodes.All.Select(static node => node.Options.ClusterName).Distinct()];

    public async Task PrepareAsync(CancellationToken stop)
    {
        if (SiteNames.Length < 2)
            return;
        long startedAt = context.Clock.GetTimestamp();
        while (await TryPrepareAsync(stop) is { } problem)
        {
            if (context.Clock.GetElapsedTime(startedAt) > MaxWait)
            {
                CliErrorPrinter.Write(context.StandardError, $"the witnesses are not ready: {problem}", "see `regatta status`");
                return;
            }

            await Task.Delay(PollInterval, context.Clock, stop);
        }
    }

    private static RegattaClient Connect(StartedNode node) => new(ClientOptions.Of($"{node.Node.ApiAddress.EndPoint}"));

    /// <returns>What is still missing, or null.</returns>
    private async Task<string?> TryPrepareAsync(CancellationToken stop)
    {
        try
        {
            foreach (StartedNode node in nodes.All.Where(static node => !node.IsKilled))
            {
                if (await TryPrepareAsync(node, stop) is { } problem)
                    return problem;
            }

            return null;
        }
        catch (RegattaException e) when (e.Status is StatusCode.Unauthenticated or StatusCode.PermissionDenied)
        {
            // The user has added access rules, so only an administrator can see or name witnesses.
            return null;
        }
        catch (RegattaException e)
        {
            return e.Message;
        }
    }

    private async Task<string?> TryPrepareAsync(StartedNode node, CancellationToken stop)
    {
        string site = node.Options.ClusterName;
        using RegattaClient client = Connect(node);
        WitnessesResponse state = await client.Site.WitnessesAsync(new WitnessesRequest(), stop);
        if (state.AwaitsLease)
            return $"no majority of them confirms {site} as the leader site";
        if (state.Witnesses.Count > 0 || state.IsDeclined || SiteNames.Length < WitnessCount)
            return null;
        if ((await client.Site.FollowingAsync(stop)).IsFollower)
            return null;
        await client.Site.WitnessesAsync(new WitnessesRequest { Sites = { SiteNames.Prepend(site).Distinct().Take(WitnessCount) } }, stop);
        return "they were just named";
    }
}
