using Regatta.Core;

namespace Regatta.Replication.Watch;

/// <summary>The point in a table's history at which a watch starts or resumes.</summary>
/// <param name="Revision">The first revision, 1 or more; it may be ahead of the table.</param>
/// <param name="Skip">Number of events of that revision to skip, because they were received before.</param>
/// <param name="Chain">
/// The chain hash (running hash of the table's history) that the client saw at the revision before <paramref name="Revision"/>; null:
/// unknown. If the table has a different hash there, the watch ends.
/// </param>
public readonly record struct WatchStart(long Revision, long Skip, ChainHash? Chain);
