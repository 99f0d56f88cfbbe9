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
using Regatta.Server.Options;
using Regatta.Server.Sites.FollowerSite;
using Regatta.Server.Sites.Staleness;

namespace Regatta.Server.Sites.Relays;

/// <summary>
/// Exchanges offers with other sites. An offer lists the tables that a node could supply as an upstream, and how stale they are.
/// Thread-safe.
/// </summary>
internal sealed class Offers(
    Authorizer access, RelayGate gate, UpstreamRoutes routes, ServedTables served, Freshness freshness, SiteLeadership leadership,
    SiteFollower follower, TableCatalogue catalogue, EpochGossip gossip, IRemoteSites sites, RoundTrips trips, ServerOptions options,
    NodeProgress progress, LeaderSiteProbe upstream, TimeProvider time)
{
    private static readonly TimeSpan AskTimeout = TimeSpan.FromSeconds(1);

    /// <summary>
    /// The smallest difference in staleness that matters. Smaller differences are normal along a healthy chain of relays.
    /// </summary>
    public TimeSpan Margin { get; } = TimeSpan.FromSeconds(Math.Max(2, 10 * options.ReplicationProbeInterval.TotalSeconds));

    private IEnumerable<ServedTable> All => served.Snapshot.Tables.Prepend(gate.Catalogue);

    /// <summary>
    /// Returns how stale this node's own tables and catalogue are, so that they can be compared with the copies at possible upstreams.
    /// </summary>
    public UpstreamOffer Own() => new(All.ToDictionary(static table => table.Group.GroupId, Staleness));

    /// <summary>Whether any table's replication on this node is interrupted because the upstream is unreachable or refuses it.</summary>
    public bool IsInterrupted() => All.Any(table => StateOf(table) is PullState.LeaderUnreachable or PullState.Refused);

    /// <summary>
    /// Tells another site which tables this node could supply, and how stale they are. If the request has no epoch, the reply describes
    /// this node but lists no tables.
    /// </summary>
    /// <exception cref="InvalidDataException">The request is malformed.</exception>
    public OfferResponse Answer(Call call, OfferRequest request)
    {
        OfferResponse reply = new()
        {
            Node = gossip.Self,
            IsFounder = options.ReplicationLeaderAddress.IsEmpty,
            Founder = routes.Founder is { } founder ? CommandMessages.Id(founder) : ByteString.Empty,
            Epoch = CommandMessages.Of(leadership.Latest),
        };
        if (request.FollowedEpoch is null)
            return reply;
        freshness.NoteDemand();
        SiteEpoch followed = CommandMessages.Read(request.FollowedEpoch);
        Func<string, bool> mayHave = access.TablesOf(call);
        bool isFed = Staleness(gate.Catalogue) <= Margin;
        foreach (ServedTable table in All.Where(table => (table == gate.Catalogue || mayHave(table.Name)) && Works(table)))
        {
            RelayRefusal? refusal = gate.Refusal(table, followed);
            if (refusal is null)
                reply.StalenessMs[table.Group.GroupId] = (ulong)Freshness.Milliseconds(Staleness(table));
            else if (isFed && refusal is RelayRefusal.NotArrived or RelayRefusal.BeforeEpoch)
                reply.Fetching.Add(table.Group.GroupId);
            // This relay refuses the table until it has caught up with a promotion. Report the catalogue's staleness as unknown, so that a
            // value from before the promotion does not make the relay look like the best upstream.
            else if (refusal is RelayRefusal.BeforeEpoch && reply.StalenessMs.ContainsKey(CatalogueKeys.CatalogueGroup))
                reply.StalenessMs[CatalogueKeys.CatalogueGroup] = (ulong)Freshness.Milliseconds(UpstreamOffer.Unknown);
        }

        return reply;
    }

    /// <summary>Asks the node at an address which site it belongs to, and records the answer.</summary>
    /// <returns>True if the node answers and belongs to the same deployment as this site (their history ids match).</returns>
    public async Task<bool> IdentifyAsync(Uri node, TimeSpan timeout, CancellationToken cancellationToken) =>
        await AskAsync(node, new OfferRequest(), timeout, cancellationToken) is not null;

    /// <summary>
    /// Asks each node of a possible upstream which tables it can supply and how stale they are. Returns one of the best offers.
    /// To spread the load, the nodes of a site prefer different ones.
    /// </summary>
    public async Task<UpstreamOffer> AskAsync(UpstreamRoute route, CancellationToken cancellationToken)
    {
        UpstreamOffer?[] answers = await Task.WhenAll(route.Addresses.Select(node =>
            AskAsync(node, new OfferRequest { FollowedEpoch = CommandMessages.Of(leadership.Latest) }, AskTimeout, cancellationToken)));
        int first = (int)(options.RaftNodeId % Math.Max(1, answers.Length));
        UpstreamOffer[] offers = [.. answers[first..].Concat(answers[..first]).OfType<UpstreamOffer>()];
        long[] tables = [.. offers.SelectMany(static offer => offer.Staleness.Keys).Distinct()];
        return offers.MinBy(offer => tables.Count(table => offers.Any(other => Lag(other, table) + (Margin / 4) < Lag(offer, table))))
            ?? UpstreamOffer.None;
    }

    /// <summary>
    /// Looks for a better node of the upstream if a table is stale although its stream is open, or if the node in use answers slowly.
    /// During a snapshot transfer only slowness counts, because the table is stale at any node.
    /// </summary>
    public Task ReviewUpstreamAsync(CancellationToken cancellationToken)
    {
        if (leadership.Leads || !freshness.IsKnown || sites.UpstreamAddresses.Length < 2)
            return Task.CompletedTask;
        long[] stale = [.. served.Snapshot.Tables
            .Where(table => upstream.IsSlow
                || (Staleness(table) > EndpointChoice.MaxLag && StateOf(table) is null or PullState.Following or PullState.CatchingUp))
            .Select(static table => table.Group.GroupId)];
        return stale.Length == 0 || (!upstream.IsSlow && All.Any(table => StateOf(table) == PullState.Snapshot))
            ? Task.CompletedTask
            : sites.ReviewUpstreamAsync(LagAsync, cancellationToken);

        async Task<TimeSpan?> LagAsync(Uri node, CancellationToken token)
        {
            OfferRequest request =
                new() { HistoryId = CommandMessages.Id(catalogue.History), FollowedEpoch = CommandMessages.Of(leadership.Latest) };
            long asked = time.GetTimestamp();
            UpstreamOffer offer = Read(await sites.OfferAsync(node, request, token), node, asked);
            // Unlike the maximum, the mean still tells the nodes apart if one table is stale on all of them.
            return TimeSpan.FromSeconds(stale.Average(table => Lag(offer, table).TotalSeconds));
        }
    }

    private PullState? StateOf(ServedTable table) => follower.Status(table.Group.GroupId)?.State;

    // A watermark is one round trip old when it arrives, and two when the next one does.
    private static TimeSpan Lag(UpstreamOffer offer, long table) => offer.Of(table) + (2 * offer.Delay);

    private UpstreamOffer Read(OfferResponse reply, Uri node, long asked) => new(reply.StalenessMs.ToDictionary(
        static table => table.Key,
        static table => TimeSpan.FromMilliseconds(Math.Min(table.Value, UpstreamOffer.Unknown.TotalMilliseconds))))
    {
        Fetching = reply.Fetching.ToHashSet(),
        Node = node,
        Delay = time.GetElapsedTime(asked),
    };

    private Task<UpstreamOffer?> AskAsync(Uri node, OfferRequest request, TimeSpan least, CancellationToken cancellationToken)
    {
        request.HistoryId = CommandMessages.Id(catalogue.History);
        return trips.AskAsync(node, trips.Patience(node, least), CallAsync, cancellationToken);

        async Task<UpstreamOffer?> CallAsync(CancellationToken token)
        {
            long asked = time.GetTimestamp();
            if (await sites.OfferAsync(node, request, token) is not { Node: { } other } reply)
                return null;

            UpstreamOffer offer = Read(reply, node, asked);
            // The epoch in the reply is not signed, so we cannot trust it. If it differs from ours, exchange signed epoch announcements
            // with the node.
            if (CommandMessages.Read(reply.Epoch) != leadership.Latest)
                await gossip.ExchangeAsync([node], cancellationToken);
            routes.Learn(
                node, reply.IsFounder ? null : new NamedSite(CommandMessages.Id(other.Site), UntrustedText.Line(other.SiteName)),
                reply.Founder.IsEmpty ? null : CommandMessages.Id(reply.Founder));
            return offer;
        }
    }

    /// <summary>
    /// Whether a table is healthy enough to offer to other sites. At a relay, the table must have a Raft leader. Without one it applies no
    /// changes, even though it still receives freshness updates from the upstream.
    /// </summary>
    private bool Works(ServedTable table) =>
        table.Group is { Withheld: null, Fault: null } && (table.Group.LeaderNodeId != 0 || leadership.Leads)
        && progress.Obstacle(table.Group) is null;

    /// <summary>
    /// Returns a table's staleness. The catalogue's staleness is not tracked, so for the catalogue this returns the age of the newest
    /// freshness watermark of any table.
    /// </summary>
    private TimeSpan Staleness(ServedTable table)
    {
        if (table != gate.Catalogue)
            return freshness.Staleness(table) ?? UpstreamOffer.Unknown;
        if (served.Snapshot.Tables.Max(static one => one.Freshness.Latest?.Timestamp) is { } newest)
            return time.GetElapsedTime(newest);
        return served.HasCatalogue && served.Snapshot.Tables.Count == 0 && !IsInterrupted() ? TimeSpan.Zero : UpstreamOffer.Unknown;
    }
}
