using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Leadership;

namespace Regatta.Server.Promotions.Gossip;

/// <summary>Checks whether this node can reach a site. Uses the gossip call, which every version answers. Thread-safe.</summary>
internal sealed class SiteReachabilityProbe(EpochGossip gossip, RoundTripTracker trips, TimeProvider time)
{
    private const int MaxAddresses = 8;

    private static readonly TimeSpan HedgeDelay = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan RetryWindow = TimeSpan.FromSeconds(5);

    /// <param name="addresses">Each occurrence allows one attempt, because a load balancer might pick a node that is down.</param>
    /// <returns>Null as soon as the site answers at any address, or if there is none. Otherwise one address with its error.</returns>
    public async Task<string?> FindProblemAsync(Guid site, IEnumerable<Uri> addresses, CancellationToken cancellationToken)
    {
        List<Task<string?>> calls = [];
        foreach ((Uri address, int attempts) in addresses.CountBy(static address => address).Take(MaxAddresses))
        {
            calls.Add(CallAsync(site, address, Math.Min(attempts, MaxAddresses), cancellationToken));
            await ((Task)calls[^1]).WaitAsync(HedgeDelay, time, cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (calls[^1].IsCompleted && await calls[^1] is null)
                return null;
        }

        await foreach (Task<string?> call in Task.WhenEach(calls))
        {
            if (await call is null)
                return null;
        }

        if (calls is not [var first, ..])
            return null;
        return await first;
    }

    private async Task<string?> CallAsync(Guid site, Uri address, int attempts, CancellationToken cancellationToken)
    {
        string? problem = "no answer in time";
        for (long startedAt = time.GetTimestamp(); problem is not null && attempts > 0 && time.GetElapsedTime(startedAt) < RetryWindow;
            attempts--)
            await trips.CallAsync(address, RoundTripTracker.MaxTimeout, GossipAsync, cancellationToken);
        return problem is null ? null : $"{address.Authority} ({problem})";

        async Task<Meeting?> GossipAsync(CancellationToken limit)
        {
            try
            {
                Meeting? response = await gossip.ExchangeWithAsync(address, limit);
                bool isWrongSite = response is { HistoryId.IsEmpty: true }
                    || (response?.Node is { } node && node.Site != CommandProtoMapper.Id(site));
                problem = isWrongSite ? "another site answers there" : null;
                return response;
            }
            catch (LeaderSiteException e)
            {
                // A refusal shows that the path works. Missing rights have their own warnings.
                problem = e.Failure == LeaderSiteFailure.Refused ? null : e.Message;
                return null;
            }
        }
    }
}
