using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Events;

namespace Regatta.Server.Kv.Leases;

/// <summary>
/// The keys in the queue of one lock or election. It is read once and then follows a watch, so each waiter costs the same however many
/// there are. Not thread-safe.
/// </summary>
internal sealed class LockQueueView
{
    private const int MinLagToReadAgain = 1000;

    // In ascending order. A new key has a higher create revision than all others.
    private readonly LinkedList<long> _createRevisions = [];
    private readonly Dictionary<ByteString, LinkedListNode<long>> _byKey = [];

    /// <param name="records">All keys of the queue at the revision, ordered by their create revisions.</param>
    public LockQueueView(long revision, IEnumerable<KeyRecord> records)
    {
        Revision = revision;
        foreach (KeyRecord record in records)
            _byKey.Add(ByteString.CopyFrom(record.Key.Span), _createRevisions.AddLast(record.Header.CreateRevision));
    }

    /// <summary>The view has all changes up to this revision, and might have some of the next.</summary>
    public long Revision { get; private set; }

    /// <summary>Whether reading the queue again is cheaper than reading the table's changes since <see cref="Revision"/>.</summary>
    public bool LagsTooFar(long tableRevision) => tableRevision - Revision > MinLagToReadAgain + _byKey.Count;

    /// <summary>Whether it is certain that no key remains that was created before the given revision.</summary>
    public bool IsFirst(long createRevision)
    {
        bool hasEarlierKey = _createRevisions.First?.Value < createRevision;
        return !hasEarlierKey && Revision >= createRevision - 1;
    }

    /// <summary>Applies the next event of a watch that has started after <see cref="Revision"/>.</summary>
    public void Apply(in WatchEvent change)
    {
        Revision = change.Revision - 1;
        ByteString key = ByteString.CopyFrom(change.Key.Span);
        if (!change.IsDelete)
        {
            if (!_byKey.ContainsKey(key))
                _byKey.Add(key, _createRevisions.AddLast(change.CreateRevision));
        }
        else if (_byKey.Remove(key, out LinkedListNode<long>? removed))
        {
            _createRevisions.Remove(removed);
        }
    }
}
