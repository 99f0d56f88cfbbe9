using Google.Protobuf;
using Regatta.Server.Calls;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// Lets this node answer a global read itself, for a kind of upstream that cannot answer every read. A native upstream needs none, because
/// global reads are forwarded to it. Thread-safe.
/// </summary>
internal interface IUpstreamReadBarrier
{
    /// <summary>Called for every read, so it must be cheap.</summary>
    bool IsNeeded(Call call, in FreshnessRequirement requirement);

    /// <summary>Waits until this node has every write to the table that the leader site has acknowledged.</summary>
    /// <returns>What the read still needs.</returns>
    /// <exception cref="ServerException">The table does not exist, or neither this node nor the leader site can answer now.</exception>
    Task<FreshnessRequirement> WaitAsync(Call call, ByteString name, Query query, FreshnessRequirement requirement);
}
