using Regatta.Core;

namespace Regatta.Server.Kv.Watches;

/// <param name="Revision">The first revision to deliver, 1 or more. It can be a future revision.</param>
/// <param name="EventsToSkip">Number of events of that revision to skip, because they were received before.</param>
/// <param name="Chain">
/// The running hash of the history that the client saw before <paramref name="Revision"/>, or null if unknown. The watch ends if the
/// table's hash differs.
/// </param>
internal readonly record struct WatchStart(long Revision, long EventsToSkip, ChainHash? Chain);
