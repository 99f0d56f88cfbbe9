namespace Regatta.Replication.Watch;

/// <summary>
/// The events of some complete revisions for all watches of a <see cref="WatchGroup"/>. It grows until the first watch takes it, so a
/// busy node sends fewer and larger messages, and an idle one adds no delay. Thread-safe.
/// </summary>
/// <param name="first">The events of the batch's first revision.</param>
/// <param name="offset">Bytes of the group's earlier batches.</param>
/// <param name="isShared">Whether the batch goes to more than one watch.</param>
internal sealed class EventBatch(List<WatchEvent> first, long offset, bool isShared)
{
    private readonly Lock _gate = new();
    private List<WatchEvent>? _open = [.. first];
    private WatchItem.Events? _taken;

    public WatchedRevision First { get; } = first[0].In;

    public long Offset => offset;

    /// <returns>False: a watch has taken the batch.</returns>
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
