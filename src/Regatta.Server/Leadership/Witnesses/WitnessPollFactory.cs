using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Kind = Regatta.Protocol.Replication.VoteRequest.Types.Kind;

namespace Regatta.Server.Leadership.Witnesses;

/// <summary>
/// Asks the witnesses to vote on which site may lead. Only sites with the right to be promoted are asked, because a false vote from an
/// untrusted site could let two sites hold the leader lease at once. Thread-safe.
/// </summary>
internal sealed class WitnessPollFactory(
    TableCatalogue catalogue, SiteNodeRegistry registry, PromotionRights rights, WitnessNodeVoter localVoter, IRemoteSiteClient sites,
    TimeProvider time)
{
    public SiteNodeRecord[] PromotableNodes() => [.. registry.AddressableNodes().Where(rights.MayLead)];

    /// <summary>The nodes of the named sites, limited to those with the right to be promoted.</summary>
    public SiteNodeRecord[] PromotableNodesOf(IEnumerable<string> names)
    {
        HashSet<string> nameSet = [.. names];
        return [.. registry.AddressableNodes().Where(node => nameSet.Contains(node.Name) && rights.MayLead(node))];
    }

    public VoteRequest CreateRequest(Kind kind, WitnessSet set, SiteEpoch? epoch = null) => new()
    {
        HistoryId = CommandProtoMapper.Id(catalogue.HistoryId),
        Kind = kind,
        Site = registry.Self.Site,
        Epoch = epoch is { } value ? CommandProtoMapper.ToProto(value) : null,
        Set = set,
    };

    public WitnessVotePoller Start(Kind kind, WitnessSet set, SiteEpoch? epoch = null) =>
        Start(CreateRequest(kind, set, epoch), PromotableNodesOf(set.AllNames()));

    public WitnessVotePoller Start(VoteRequest request, SiteNodeRecord[] nodes) => new(request, nodes, RequestVoteAsync, time);

    private Task<VoteResponse> RequestVoteAsync(string address, VoteRequest request, CancellationToken cancellationToken)
    {
        if (address == registry.Self.Address)
            return localVoter.HandleAsync(request, cancellationToken);
        return sites.RequestVoteAsync(new Uri(address), request, cancellationToken);
    }
}
