using Regatta.Core;

namespace Regatta.Server.Events;

/// <summary>The chain hashes let a resumed watch verify that it continues the same history.</summary>
/// <param name="PreviousChain">The chain hash at the previous revision, or null if unknown.</param>
/// <param name="Origin">Null if no client made the revision, as when a lease expires.</param>
internal sealed record WatchedRevision(long Number, ChainHash? PreviousChain, ChainHash Chain, CommandOrigin? Origin);
