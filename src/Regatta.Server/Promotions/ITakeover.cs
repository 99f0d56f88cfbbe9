using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Promotions;

/// <summary>
/// The steps of a promotion while the leader site is running, but has no epochs and so cannot hand over. They change no data, and are safe
/// to interrupt. Thread-safe.
/// </summary>
internal interface ITakeover
{
    /// <summary>Compares the tables with those of the leader site, and warns of what this site would refuse later.</summary>
    /// <param name="compared">The tables to skip, because an earlier plan has already compared them.</param>
    /// <exception cref="ServerException">A table differs, or cannot be compared now.</exception>
    Task<PromotionPlan> PlanAsync(IEnumerable<PlannedTable> compared, CancellationToken deadline);

    /// <summary>Pauses this site's writes, and waits until it has caught up with the leader site.</summary>
    /// <returns>Each table's final revision.</returns>
    /// <exception cref="ServerException">The tables differ, or someone else still writes to the leader site.</exception>
    Task<Dictionary<ServedTable, long>> DrainAsync(PromoteRequest request, CancellationToken deadline);

    /// <summary>Call this only after a failure. A node that has not applied a promotion yet would forward writes to the old site.</summary>
    Task ResumeForwardingWritesAsync();

    /// <summary>Builds the rows of the promotion's result from what <see cref="DrainAsync"/> has returned.</summary>
    Task<PromotedTable[]> CreateRowsAsync(Dictionary<ServedTable, long> finalRevisions, CancellationToken deadline);
}
