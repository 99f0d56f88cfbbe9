using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Replication.Relays;
using Regatta.Security;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Replication.Relays;

/// <summary>
/// Exchanges offers with other sites. An offer lists the tables that a node could supply as an upstream, and how stale they are.
/// Thread-safe.
/// </summary>
internal sealed class UpstreamOfferExchange(
    Authorizer access, ReplicationServeGate gate, UpstreamRoutes routes, ServedTables served, ReadFreshnessGate freshness,
    SiteLeadership leadership, SiteFollower follower, TableCatalogue catalogue, EpochGossip gossip, SiteNodeRegistry registry,
    IRemoteSiteClient sites, RoundTripTracker trips, ServerOptions options, NodeStallDetector progress, UpstreamWatermarkProbe upstream,
    IGroupHost groups, TimeProvider time)
{
    private static readonly TimeSpan RequestTimeout = TimeSpan.FromSeconds(1);

    /// <summary>
    /// The smallest difference in staleness that matters. Smaller differences are normal along a healthy chain of relays.
    /// </summary>
    public TimeSpan StalenessMargin { get; } = TimeSpan.FromSeconds(Math.Max(2, 10 * options.ReplicationProbeInterval.TotalSeconds));

    private IEnumerable<ServedTable> AllTables => served.Snapshot.Tables.Prepend(gate.Catalogue);

    /// <summary>
    /// Returns how stale this node's own tables and catalogue are, so that they can be compared with the copies at possible upstreams.
    /// </summary>
    public UpstreamOffer GetLocalStalenessOffer() => new(AllTables.ToDictionary(static table => table.Group.GroupId, Staleness));

    public bool IsInterrupted() => AllTables.Any(table => StateOf(table) is PullState.LeaderUnreachable or PullState.Refused);

    /// <summary>
    /// Tells another site which tables this node could supply, and how stale they are. If the request has no epoch, the reply describes
    /// this node but lists no tables.
    /// </summary>
    /// <exception cref="InvalidDataException">The request is malformed.</exception>
    public OfferResponse Handle(Call call, OfferRequest request)
    {
        OfferResponse reply = new()
        {
            Node = registry.Self,
            IsFounder = options.ReplicationLeaderAddress.IsEmpty,
            Founder = routes.FirstLeaderSite is { } firstLeader ? CommandProtoMapper.Id(firstLeader) : ByteString.Empty,
            Epoch = CommandProtoMapper.ToProto(leadership.LatestEpoch),
            IsImpaired = progress.HasHealthierPeer,
        };
        if (request.FollowedEpoch is null)
            return reply;
        freshness.RecordDemand();
        SiteEpoch followedEpoch = CommandProtoMapper.FromProto(request.FollowedEpoch);
        Func<string, bool> isAllowed = access.GetReplicableTableFilter(call);
        // Followers wait for a relay that is fetching a table. That is in vain if it is cut off, or has no room.
        bool canFetch = Staleness(gate.Catalogue) <= StalenessMargin && groups.DiskShortage is null;
        foreach (ServedTable table in AllTables.Where(table => (table == gate.Catalogue || isAllowed(table.Name)) && IsOfferable(table)))
        {
            RelayRefusal? refusal = gate.GetRefusal(table, followedEpoch);
            if (refusal is null)
                reply.StalenessMs[table.Group.GroupId] = (ulong)ReadFreshnessGate.CeilingMs(Staleness(table));
            else if (canFetch && refusal is RelayRefusal.InitialSyncPending or RelayRefusal.BeforeEpoch)
                reply.Fetching.Add(table.Group.GroupId);
            // This relay refuses the table until it has caught up with a promotion. Report the catalogue's staleness as unknown, so that a
            // value from before the promotion does not make the relay look like the best upstream.
            else if (refusal is RelayRefusal.BeforeEpoch && reply.StalenessMs.ContainsKey(CatalogueKeys.CatalogueGroupId))
                reply.StalenessMs[CatalogueKeys.CatalogueGroupId] = (ulong)ReadFreshnessGate.CeilingMs(UpstreamOffer.UnknownStaleness);
        }

        return reply;
    }

    /// <summary>Asks the node at an address which site it belongs to, and records the answer.</summary>
    /// <returns>True if the node answers and belongs to the same deployment as this site (their history ids match).</returns>
    public async Task<bool> TryIdentifySiteAsync(Uri node, TimeSpan timeout, CancellationToken cancellationToken) =>
        await RequestOfferAsync(node, new OfferRequest(), trips.GetTimeout(node, timeout), cancellationToken) is not null;

    /// <summary>Like <see cref="TryIdentifySiteAsync"/>, but also false for a node that sends its callers to a peer.</summary>
    public async Task<bool> TakesCallsAsync(Uri node, TimeSpan timeout, CancellationToken cancellationToken) =>
        await RequestOfferAsync(node, new OfferRequest(), trips.GetTimeout(node, timeout), cancellationToken) is { IsImpaired: false };

    /// <inheritdoc cref="IRemoteSiteClient.TryPreconnectUpstreamAsync"/>
    public Task<bool> TryPreconnectAsync(Uri node, CancellationToken cancellationToken) =>
        sites.TryPreconnectUpstreamAsync(node, catalogue.HistoryId, cancellationToken);

    /// <summary>
    /// Asks each node of a possible upstream which tables it can supply and how stale they are. Returns one of the best offers.
    /// To spread the load, the nodes of a site prefer different ones.
    /// </summary>
    /// <param name="isFailover">If true, a distant node gets one round trip to answer, instead of two.</param>
    public async Task<UpstreamOffer> GetBestOfferAsync(UpstreamRoute route, bool isFailover, CancellationToken cancellationToken)
    {
        int roundTrips = isFailover ? 1 : 2;
        UpstreamOffer?[] responses = await Task.WhenAll(route.Addresses.Select(node =>
            RequestOfferAsync(node, new OfferRequest
            {
                FollowedEpoch = CommandProtoMapper.ToProto(leadership.LatestEpoch),
            }, trips.GetTimeout(node, RequestTimeout, roundTrips), cancellationToken)));
        int first = (int)(options.RaftNodeId % Math.Max(1, responses.Length));
        UpstreamOffer[] offers = [.. responses[first..].Concat(responses[..first]).OfType<UpstreamOffer>()];
        long[] tables = [.. offers.SelectMany(static offer => offer.StalenessByGroup.Keys).Distinct()];
        return offers.MinBy(
            offer => tables.Count(table => offers.Any(other => Lag(other, table) + (StalenessMargin / 4) < Lag(offer, table))))
            ?? UpstreamOffer.None;
    }

    /// <summary>
    /// Looks for a better node of the upstream if a table is stale although its stream is open, or if the node in use answers slowly.
    /// During a snapshot transfer only slowness counts, because the table is stale at any node.
    /// </summary>
    public Task ReselectUpstreamNodeAsync(CancellationToken cancellationToken)
    {
        if (leadership.IsLeaderSite || !freshness.IsStalenessMeasurable || sites.UpstreamAddresses.Length < 2)
            return Task.CompletedTask;
        long[] stale = [.. served.Snapshot.Tables
            .Where(table => upstream.IsSlow
                || (Staleness(table) > EndpointSelector.StaleLagThreshold
                    && StateOf(table) is null or PullState.Following or PullState.CatchingUp))
            .Select(static table => table.Group.GroupId)];
        if (stale.Length == 0 || (!upstream.IsSlow && AllTables.Any(table => StateOf(table) == PullState.Snapshot)))
            return Task.CompletedTask;
        return sites.ReselectUpstreamNodeAsync(MeasureLagAsync, cancellationToken);

        async Task<TimeSpan?> MeasureLagAsync(Uri node, CancellationToken token)
        {
            OfferRequest request =
                new()
                {
                    HistoryId = CommandProtoMapper.Id(catalogue.HistoryId),
                    FollowedEpoch = CommandProtoMapper.ToProto(leadership.LatestEpoch),
                };
            long sentAt = time.GetTimestamp();
            UpstreamOffer offer = ToOffer(await sites.GetOfferAsync(node, request, token), node, sentAt);
            // Unlike the maximum, the mean still tells the nodes apart if one table is stale on all of them.
            return TimeSpan.FromSeconds(stale.Average(table => Lag(offer, table).TotalSeconds));
        }
    }

    private PullState? StateOf(ServedTable table) => follower.GetStatus(table.Group.GroupId)?.State;

    // A watermark is one round trip old when it arrives, and two when the next one does.
    private static TimeSpan Lag(UpstreamOffer offer, long table) => offer.StalenessOf(table) + (2 * offer.Latency);

    private UpstreamOffer ToOffer(OfferResponse reply, Uri node, long sentAt) => new(reply.StalenessMs.ToDictionary(
        static table => table.Key,
        static table => TimeSpan.FromMilliseconds(Math.Min(table.Value, UpstreamOffer.UnknownStaleness.TotalMilliseconds))))
    {
        TablesStillSyncing = reply.Fetching.ToHashSet(),
        IsImpaired = reply.IsImpaired,
        NodeUrl = node,
        Latency = time.GetElapsedTime(sentAt),
    };

    private Task<UpstreamOffer?> RequestOfferAsync(Uri node, OfferRequest request, TimeSpan timeout, CancellationToken cancellationToken)
    {
        request.HistoryId = CommandProtoMapper.Id(catalogue.HistoryId);
        return trips.CallAsync(node, timeout, CallAsync, cancellationToken);

        async Task<UpstreamOffer?> CallAsync(CancellationToken token)
        {
            long sentAt = time.GetTimestamp();
            if (await sites.GetOfferAsync(node, request, token) is not { Node: { } other } reply)
                return null;

            UpstreamOffer offer = ToOffer(reply, node, sentAt);
            // The epoch in the reply is not signed, so we cannot trust it. If it differs from ours, exchange signed epoch announcements
            // with the node.
            if (CommandProtoMapper.FromProto(reply.Epoch) != leadership.LatestEpoch)
                await gossip.ExchangeAsync([node], cancellationToken);
            routes.RecordSite(
                node, reply.IsFounder ? null : new NamedSite(CommandProtoMapper.Id(other.Site), UntrustedText.SanitizeLine(other.SiteName)),
                reply.Founder.IsEmpty ? null : CommandProtoMapper.Id(reply.Founder));
            return offer;
        }
    }

    /// <summary>
    /// Whether a table is healthy enough to offer to other sites. At a relay, the table must have a Raft leader. Without one it applies no
    /// changes, even though it still receives freshness updates from the upstream.
    /// </summary>
    private bool IsOfferable(ServedTable table) =>
        table.Group is { UnavailableReason: null, Fault: null } && (table.Group.LeaderNodeId != 0 || leadership.IsLeaderSite)
        && progress.GetStallError(table.Group) is null;

    /// <summary>
    /// Returns a table's staleness. The catalogue's staleness is not tracked, so for the catalogue this returns the age of the newest
    /// freshness watermark of any table.
    /// </summary>
    private TimeSpan Staleness(ServedTable table)
    {
        if (table != gate.Catalogue)
            return freshness.Staleness(table) ?? UpstreamOffer.UnknownStaleness;
        if (served.Snapshot.Tables.Max(static other => other.Freshness.Latest?.Timestamp) is { } newest)
            return time.GetElapsedTime(newest);
        if (served.HasCatalogue && served.Snapshot.Tables.Count == 0 && !IsInterrupted())
            return TimeSpan.Zero;
        return UpstreamOffer.UnknownStaleness;
    }
}
