using Regatta.Core;

namespace Regatta.Server.Kv.Watches;

/// <param name="Revision">The first revision to deliver, 1 or more. It can be a future revision.</param>
/// <param name="EventsToSkip">Number of events of that revision to skip, because they were received before.</param>
/// <param name="Chain">
/// The running hash of the history that the client saw before <paramref name="Revision"/>, or null if unknown. The watch ends if the
/// table's hash differs.
/// </param>
internal readonly record struct WatchStart(long Revision, long EventsToSkip, ChainHash? Chain)
{
    /// <summary>Whether the watch continues across forced promotions that keep all that it has seen. Any other break ends it.</summary>
    public bool CrossesPromotions { get; init; }

    /// <summary>The last revision of which the client has seen anything.</summary>
    public long SeenRevision => EventsToSkip > 0 ? Revision : Revision - 1;

    public ClientPosition ToPosition(long? epoch, Incarnation? incarnation) =>
        new(SeenRevision) { Epoch = epoch, Incarnation = incarnation, Chain = EventsToSkip > 0 ? null : Chain };
}
