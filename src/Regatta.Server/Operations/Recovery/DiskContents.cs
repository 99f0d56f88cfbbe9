using System.Collections.Immutable;

namespace Regatta.Server.Operations.Recovery;

/// <summary>What the data directory of a stopped node holds, including the entries of its log that it had not applied yet.</summary>
/// <param name="Leads">Whether the node's site was the leader site, as far as the node knew.</param>
/// <param name="Tables">All tables in the node's catalogue, sorted by name.</param>
/// <param name="OtherSites">Replication URLs of the nodes of other sites, as far as the catalogue has them.</param>
public sealed record DiskContents(long NodeId, bool Leads, ImmutableArray<DiskTable> Tables, ImmutableArray<string> OtherSites);

/// <summary>One table in the data directory of a stopped node.</summary>
/// <param name="Revision">The last revision that the disk has.</param>
/// <param name="Problem">The reason why the disk has no complete copy of the table, or null if it has one.</param>
public sealed record DiskTable(string Name, long Revision, string? Problem)
{
    /// <summary>
    /// Whether the node had detected that its copy of the table differs from the other nodes' copies, and so might be wrong.
    /// </summary>
    public bool HasDiverged { get; init; }

    /// <summary>The number of the latest epoch that the table has recorded.</summary>
    internal long Epoch { get; init; }
}
