using Regatta.Core;

namespace Regatta.Replication.Watch;

/// <summary>A revision with its position in the history.</summary>
/// <param name="Before">The chain hash at the revision before; null: it is not known.</param>
/// <param name="Chain">The chain hash at this revision.</param>
public sealed record WatchedRevision(long Number, ChainHash? Before, ChainHash Chain);
