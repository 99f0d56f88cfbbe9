using Regatta.Protocol.V1;

namespace Regatta.Client;

/// <summary>
/// Regroups the messages of one watch by revision. A message can hold several revisions, and a revision can span several messages. Not
/// thread-safe.
/// </summary>
internal sealed class ChangeSetAssembler
{
    // The changes of the latest revision, which a later message might continue.
    private List<TableChange> _openChanges = [];
    private long _openRevision;

    /// <returns>
    /// The revisions that this message completes. If it completes a later one that has no changes, an empty change set follows.
    /// </returns>
    public List<ChangeSet> Add(WatchResponse message)
    {
        List<ChangeSet> completed = [];
        long epoch = (long)message.Header.Epoch;
        foreach (WatchEvent change in message.Events)
        {
            if (change.Kv.ModRevision != _openRevision)
                CompleteOpenRevision(epoch, completed);
            _openRevision = change.Kv.ModRevision;
            _openChanges.Add(ToChange(change));
        }

        long revision = (long)message.Header.Revision;
        long lastCompleteRevision = message.More ? revision - 1 : revision;
        if (_openRevision <= lastCompleteRevision)
            CompleteOpenRevision(epoch, completed);

        bool isReported = completed is [.., var last] && last.Revision == lastCompleteRevision;
        if (!message.More && !isReported)
            completed.Add(new ChangeSet(new TablePosition(revision, epoch), []));
        return completed;
    }

    private static TableChange ToChange(WatchEvent change)
    {
        if (change.Type == WatchEvent.Types.Type.Delete)
            return new TableChange(KeyEncoding.Decode(change.Kv.Key.Span), Entry: null);
        TableEntry entry = TableEntry.From(change.Kv);
        return new TableChange(entry.Key, entry);
    }

    private void CompleteOpenRevision(long epoch, List<ChangeSet> completed)
    {
        if (_openChanges.Count == 0)
            return;
        completed.Add(new ChangeSet(new TablePosition(_openRevision, epoch), _openChanges));
        _openChanges = [];
    }
}
