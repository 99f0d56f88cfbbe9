using Regatta.Core;

namespace Regatta.Server.Events;

/// <summary>
/// The revision of a watch event, with the chain hashes (running hashes of the table's history) before and after it. They let a resumed
/// watch verify that it continues the same history.
/// </summary>
/// <param name="PreviousChain">The chain hash at the previous revision, or null if unknown.</param>
/// <param name="Chain">The chain hash at this revision.</param>
internal sealed record WatchedRevision(long Number, ChainHash? PreviousChain, ChainHash Chain);
