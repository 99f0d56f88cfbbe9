using System.Collections.Concurrent;
using Regatta.Protocol.Peer;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Health;
using Regatta.Server.Leadership;

namespace Regatta.Server.Promotions;

/// <summary>
/// A starting leader site cannot ask the trusted sites that have no address, so it waits for their calls. This class knows which of their
/// nodes were found not to be ahead. A call arrives at one node, so the site's nodes share that in their health. Thread-safe.
/// </summary>
internal sealed class CallerConsents(SiteLeadership leadership, WriteGate gate, TableCatalogue catalogue, PromotionRights rights)
    : IReportPart
{
    // As in the survey. All nodes of this site must choose the same ones.
    private const int MaxSites = 16;

    // The number of the epoch in which each node was compared.
    private readonly ConcurrentDictionary<(Guid Site, long Node), long> _epochs = new();

    public WakeAllSignal Changed { get; } = new();

    public bool HasSites => ListAwaitedSites().Any();

    private bool IsStarting => gate.Recovery.StartupBlock is not null;

    /// <summary>Returns the names of the awaited sites of which at most half the nodes have consented.</summary>
    /// <remarks>A site that was rebuilt has a new id, and the records of its lost nodes remain. So sites are compared by name.</remarks>
    public IEnumerable<string> ListSilentSites() => ListAwaitedSites().GroupBy(static site => site.First().Name)
        .Where(name => name.All(site => 2 * site.Count(HasConsented) <= site.Count())).Select(static name => name.Key);

    /// <summary>Whether this node is starting, and wants to see that node's revisions.</summary>
    public bool Awaits(SiteNode caller) => IsStarting && FindAwaited(caller) is { } node && !HasConsented(node);

    /// <summary>Records that a node is not ahead.</summary>
    /// <param name="epoch">The number of the epoch in which it was compared with this site.</param>
    public void Add(long epoch, SiteNode caller)
    {
        if (epoch != catalogue.Epoch.Number || !Awaits(caller))
            return;
        _epochs[(CommandProtoMapper.Id(caller.Site), (long)caller.NodeId)] = epoch;
        Changed.Raise();
    }

    /// <param name="found">What a peer has recorded, or null.</param>
    public void Add(ConsentingNodes? found)
    {
        foreach (SiteNode node in found?.Nodes ?? [])
            Add(found!.Epoch, node);
    }

    public void AddToNodeReport(NodeHealth report)
    {
        if (!IsStarting || _epochs.IsEmpty)
            return;
        long epoch = catalogue.Epoch.Number;
        IEnumerable<SiteNode> nodes = _epochs.Where(entry => entry.Value == epoch)
            .Select(static entry => new SiteNode { Site = CommandProtoMapper.Id(entry.Key.Site), NodeId = (ulong)entry.Key.Node });
        report.ConsentingNodes = new ConsentingNodes { Epoch = epoch, Nodes = { nodes } };
    }

    private bool HasConsented(SiteNodeRecord node) =>
        _epochs.TryGetValue((node.Site, node.NodeId), out long epoch) && epoch == catalogue.Epoch.Number;

    private SiteNodeRecord? FindAwaited(SiteNode caller)
    {
        Guid site = CommandProtoMapper.Id(caller.Site);
        return ListAwaitedSites().FirstOrDefault(nodes => nodes.Key == site)?.FirstOrDefault(node => node.NodeId == (long)caller.NodeId);
    }

    private IEnumerable<IGrouping<Guid, SiteNodeRecord>> ListAwaitedSites() => catalogue.AllSiteNodes()
        .Where(node => node.Address.Length == 0 && node.Site != leadership.SiteId && rights.MayLead(node))
        .GroupBy(static node => node.Site).OrderBy(static site => site.Key).Take(MaxSites);
}
