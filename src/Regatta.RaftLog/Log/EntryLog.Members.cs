namespace Regatta.RaftLog.Log;

// Tracks the membership changes in the log. Until the first change, a group's members are the site's original nodes.
internal sealed partial class EntryLog
{
    /// <summary>The membership changes in the log, sorted by index. The first item can be the snapshot's membership.</summary>
    private readonly List<(long Index, GroupMembers Members)> _memberChanges = [];

    /// <summary>Null if the group still has the site's original nodes.</summary>
    public GroupMembers? CommittedMembers
    {
        get
        {
            lock (_gate)
                return MembersAtCore(_commitIndex);
        }
    }

    /// <summary>Like <see cref="CommittedMembers"/>, but including uncommitted changes. This is the membership that Raft uses.</summary>
    public GroupMembers? LatestMembers
    {
        get
        {
            lock (_gate)
                return MembersAtCore(_lastIndex);
        }
    }

    /// <summary>Stores the initial members of a group whose log is still empty. Completes when they are synced.</summary>
    public Task BootstrapAsync(GroupMembers members)
    {
        lock (_gate)
        {
            SetSnapshotMembers(0, members);
            return store.Enqueue(LogOp.Put(group, _hardState));
        }
    }

    /// <summary>Appends a membership change as the leader, without waiting for the sync.</summary>
    public void ProposeMembership(long term, GroupMembers members)
    {
        byte[] record = LogRecord.Create(term, members);
        store.UnsyncedBytesBudget.ForceReserve(record.Length);
        Append(record, null);
    }

    private GroupMembers? MembersAtCore(long index) => _memberChanges.FindLast(change => change.Index <= index).Members;

    /// <summary>Sets the membership as of the given snapshot index, and forgets the changes up to that index.</summary>
    private void SetSnapshotMembers(long index, GroupMembers? members)
    {
        _memberChanges.RemoveAll(change => change.Index <= index);
        if (members is not null)
            _memberChanges.Insert(0, (index, members));
        _hardState = _hardState with { Members = members?.Encode() };
    }

    private void RecordMembers(long index, byte[] record)
    {
        if (LogRecord.ReadMembers(record) is { } members)
            _memberChanges.Add((index, members));
    }
}
