using System.Collections.Immutable;

namespace Regatta.Server.Operations.Recovery;

/// <summary>Describes a stopped node's data directory, as it would be after applying the rest of the node's Raft log.</summary>
/// <param name="WasLeaderSite">Whether the node's site was the leader site, as far as the node knew.</param>
/// <param name="Tables">All tables in the node's catalogue, sorted by name.</param>
/// <param name="OtherSiteUrls">The replication URLs that the catalogue lists for the nodes of other sites.</param>
public sealed record DataDirectorySummary(
    long NodeId, bool WasLeaderSite, ImmutableArray<OfflineTableSummary> Tables, ImmutableArray<string> OtherSiteUrls);

/// <param name="Revision">The table's latest revision on this disk.</param>
/// <param name="Problem">Why the table is missing or incomplete on this disk, or null if it is complete.</param>
public sealed record OfflineTableSummary(string Name, long Revision, string? Problem)
{
    /// <summary>Whether the node had detected that its copy differs from those of the other nodes.</summary>
    public bool HasDiverged { get; init; }

    /// <summary>The number of the latest epoch that the table has recorded.</summary>
    internal long Epoch { get; init; }
}
