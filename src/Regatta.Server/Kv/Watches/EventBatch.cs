using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// A batch of events, in whole revisions, shared by all watches of a <see cref="WatchGroup"/>. Events are appended until a watch takes the
/// batch. A busy node therefore sends fewer, larger messages, and an idle node adds no delay. Thread-safe.
/// </summary>
/// <param name="first">The events of the batch's first revision.</param>
/// <param name="offset">The total size of the group's earlier batches, in bytes.</param>
/// <param name="isShared">Whether the batch goes to more than one watch.</param>
internal sealed class EventBatch(List<WatchEvent> first, long offset, bool isShared)
{
    private readonly Lock _gate = new();
    private List<WatchEvent>? _open = [.. first];
    private WatchItem.Events? _taken;

    public WatchedRevision First { get; } = first[0].In;

    public long Offset => offset;

    /// <returns>False if a watch has already taken the batch, in which case nothing is appended.</returns>
    public bool TryAppend(List<WatchEvent> events)
    {
        lock (_gate)
        {
            _open?.AddRange(events);
            return _open is not null;
        }
    }

    /// <summary>Closes the batch to further events and returns its contents. Every watch gets the same object.</summary>
    public WatchItem.Events Take()
    {
        lock (_gate)
        {
            _taken ??= WatchItem.Events.OfRevisions([.. _open!], isShared ? new EventEncodings() : null);
            _open = null;
            return _taken;
        }
    }
}
