using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Replication;

namespace Regatta.Server.Catalogue;

/// <summary>
/// The other deployments from whose backups a table was restored, directly or through further restores. A client that keeps a copy of
/// such a deployment's table can continue with this one. Immutable.
/// </summary>
/// <remarks>It belongs to a table and not to the site, because a site has empty tables until its restore has reached them.</remarks>
/// <param name="Deployments">History ids, the latest first.</param>
internal sealed record TableLineage(ImmutableArray<Guid> Deployments)
{
    private const int MaxDeployments = 16;

    /// <returns>Null if there are no deployments.</returns>
    public static TableLineage? Of(IEnumerable<Guid> deployments)
    {
        ImmutableArray<Guid> latest = [.. deployments.Distinct().Take(MaxDeployments)];
        return latest.IsEmpty ? null : new TableLineage(latest);
    }

    /// <summary>A replacement inherits the lineage of the old table, because that table's clients would have followed it.</summary>
    public static TableLineage? Combine(TableLineage? replacement, TableLineage? replaced) =>
        Of([.. replacement?.Deployments ?? [], .. replaced?.Deployments ?? []]);

    /// <returns>Null if the table has none, or if the catalogue already lists another table of that name.</returns>
    public static TableLineage? Find(TableCatalogue catalogue, ServedTable table)
    {
        CatalogueTable? entry = catalogue.Find(table.Name);
        return entry?.IncarnationNumber == table.Incarnation.Number ? entry.Lineage : null;
    }

    public IEnumerable<ByteString> ToMessage() => Deployments.Select(static deployment => CommandProtoMapper.Id(deployment));

    public bool Equals(TableLineage? other) => other is not null && Deployments.SequenceEqual(other.Deployments);

    public override int GetHashCode() => Deployments.FirstOrDefault().GetHashCode();
}
