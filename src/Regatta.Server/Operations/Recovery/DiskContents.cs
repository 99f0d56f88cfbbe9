using System.Collections.Immutable;

namespace Regatta.Server.Operations.Recovery;

/// <summary>What the data directory of a stopped node holds, including the entries of its log that it had not applied yet.</summary>
/// <param name="Leads">As far as this node knew, its site was the leader site.</param>
/// <param name="Tables">All tables of its catalogue, sorted by name.</param>
/// <param name="OtherSites">Replication URLs of the nodes of other sites, as far as the catalogue has them.</param>
public sealed record DiskContents(long NodeId, bool Leads, ImmutableArray<DiskTable> Tables, ImmutableArray<string> OtherSites);

/// <summary>One table in the data directory of a stopped node.</summary>
/// <param name="Revision">The last revision that the disk has.</param>
/// <param name="Problem">Why the disk has no complete state of the table; null: it has one.</param>
public sealed record DiskTable(string Name, long Revision, string? Problem)
{
    /// <summary>The node has found that its state differs from that of the other nodes, so it may be wrong.</summary>
    public bool HasDiverged { get; init; }

    /// <summary>Number of the site epoch that the table has reached.</summary>
    internal long Epoch { get; init; }
}
