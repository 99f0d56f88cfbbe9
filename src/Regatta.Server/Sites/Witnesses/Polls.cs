using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Kind = Regatta.Protocol.Replication.VoteRequest.Types.Kind;

namespace Regatta.Server.Sites.Witnesses;

/// <summary>Starts polls. Only sites that may be promoted are asked: a false answer could give two sites the lease. Thread-safe.</summary>
internal sealed class Polls(
    TableCatalogue catalogue, EpochGossip gossip, PromotionRights rights, Voter own, IRemoteSites sites, TimeProvider time)
{
    /// <summary>The nodes of all sites that may be promoted.</summary>
    public SiteNodeRecord[] Promotable() => [.. gossip.Known().Where(rights.MayLead)];

    /// <summary>Those among them that belong to these sites.</summary>
    public SiteNodeRecord[] NodesOf(IEnumerable<string> names)
    {
        HashSet<string> wanted = [.. names];
        return [.. gossip.Known().Where(node => wanted.Contains(node.Name) && rights.MayLead(node))];
    }

    public VoteRequest Request(Kind kind, WitnessSet set, SiteEpoch? epoch = null) => new()
    {
        HistoryId = CommandMessages.Id(catalogue.History),
        Kind = kind,
        Site = gossip.Self.Site,
        Epoch = epoch is { } wanted ? CommandMessages.Of(wanted) : null,
        Set = set,
    };

    /// <summary>Asks the sites of a set.</summary>
    public Poll Start(Kind kind, WitnessSet set, SiteEpoch? epoch = null) => Start(Request(kind, set, epoch), NodesOf(set.AllNames()));

    public Poll Start(VoteRequest request, SiteNodeRecord[] nodes) => new(
        request, nodes,
        (address, token) => address == gossip.Self.Address
            ? Task.FromResult(own.Answer(request))
            : sites.VoteAsync(new Uri(address), request, token),
        time);
}
