using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// A batch of events, in whole revisions, shared by all watches of a <see cref="WatchGroup"/>. Events are appended until a watch takes the
/// batch. A busy node therefore sends fewer, larger messages, and an idle node adds no delay. Thread-safe.
/// </summary>
/// <param name="offset">The total size of the group's earlier batches, in bytes.</param>
/// <param name="isShared">Whether the batch goes to more than one watch.</param>
internal sealed class EventBatch(List<WatchEvent> firstEvents, long offset, bool isShared)
{
    private readonly Lock _gate = new();
    private List<WatchEvent>? _events = [.. firstEvents];
    private WatchItem.Events? _sealedEvents;

    public WatchedRevision FirstRevision { get; } = firstEvents[0].RevisionInfo;

    public long ByteOffset => offset;

    /// <returns>False if a watch has already taken the batch, in which case nothing is appended.</returns>
    public bool TryAppend(List<WatchEvent> events)
    {
        lock (_gate)
        {
            _events?.AddRange(events);
            return _events is not null;
        }
    }

    /// <summary>Closes the batch to further events and returns its contents. Every watch gets the same object.</summary>
    public WatchItem.Events Seal()
    {
        lock (_gate)
        {
            _sealedEvents ??= WatchItem.Events.FromRevisions([.. _events!], isShared ? new EncodedEventCache() : null);
            _events = null;
            return _sealedEvents;
        }
    }
}
