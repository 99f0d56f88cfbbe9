using Regatta.Protocol.Channels;
using Regatta.Replication.Relays;
using Regatta.Server.Replication.FollowerSite;

namespace Regatta.Server.Replication.Relays;

/// <summary>Asks each possible upstream for its offer at most once, for one choice between them. Not thread-safe.</summary>
internal sealed class OfferRound(
    UpstreamOfferExchange offers, UpstreamRoute[] routes, TimeProvider time, CancellationToken cancellationToken)
{
    private readonly Task<UpstreamOffer>?[] _queries = new Task<UpstreamOffer>?[routes.Length];

    /// <summary>Whether the upstream in use has failed or is silent, so that each wait delays changes.</summary>
    public bool IsFailover { get; private set; }

    /// <summary>Asks all upstreams at once, because a distant node that is silent takes seconds to time out.</summary>
    public void BeginFailover()
    {
        IsFailover = true;
        for (int index = 0; index < routes.Length; index++)
            _ = GetOfferAsync(index);
    }

    public Task<UpstreamOffer> GetOfferAsync(int index) =>
        _queries[index] ??= offers.GetBestOfferAsync(routes[index], IsFailover, cancellationToken);

    /// <summary>Begins a failover if the answer takes longer than any supported round trip.</summary>
    public async Task<UpstreamOffer> GetOfferOfCurrentAsync(int index)
    {
        Task query = GetOfferAsync(index);
        await query.WaitAsync(EndpointSelector.MinLagGainToSwitch, time, cancellationToken)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (!query.IsCompleted)
            BeginFailover();
        return await GetOfferAsync(index);
    }
}
