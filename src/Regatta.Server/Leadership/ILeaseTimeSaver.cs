using Regatta.Server.Catalogue;

namespace Regatta.Server.Leadership;

/// <summary>Lets a planned promotion call the lessor, which itself depends on this namespace.</summary>
internal interface ILeaseTimeSaver
{
    /// <summary>
    /// Stores the remaining times that only this node's memory or the previous leader site holds, so that <see cref="LeaseHandover"/>
    /// can pass them on. Call it before the tables enter the successor's epoch. It gives up after a short time, and the leases then get
    /// a full TTL.
    /// </summary>
    Task SaveBeforeHandoverAsync(IEnumerable<ServedTable> outgoing, CancellationToken cancellationToken);
}
