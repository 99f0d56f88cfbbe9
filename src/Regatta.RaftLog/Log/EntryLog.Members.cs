namespace Regatta.RaftLog.Log;

// Tracks the membership changes in the log. Until the first change, a group's members are the site's original nodes.
internal sealed partial class EntryLog
{
    /// <summary>The membership changes in the log, sorted by index. The first item can be the snapshot's membership.</summary>
    private readonly List<(long Index, GroupMembers Members)> _members = [];

    /// <summary>The latest committed membership. Null if the group still has the site's original nodes.</summary>
    public GroupMembers? Members
    {
        get
        {
            lock (_gate)
                return MembersAtCore(_commit);
        }
    }

    /// <summary>Like <see cref="Members"/>, but including uncommitted changes. This is the membership that Raft uses.</summary>
    public GroupMembers? NewestMembers
    {
        get
        {
            lock (_gate)
                return MembersAtCore(_last);
        }
    }

    /// <summary>Stores the initial members of a group whose log is still empty. Completes when they are synced.</summary>
    public Task BeginAsync(GroupMembers members)
    {
        lock (_gate)
        {
            SetFirstMembers(0, members);
            return store.Enqueue(LogOp.Put(group, _hard));
        }
    }

    /// <summary>Appends a membership change as the leader, without waiting for the sync.</summary>
    public void Propose(long term, GroupMembers members)
    {
        byte[] record = LogRecord.New(term, members);
        store.Budget.Take(record.Length);
        Append(record, null);
    }

    private GroupMembers? MembersAtCore(long index) => _members.FindLast(change => change.Index <= index).Members;

    /// <summary>Sets the membership as of the given snapshot index, and forgets the changes up to that index.</summary>
    private void SetFirstMembers(long index, GroupMembers? members)
    {
        _members.RemoveAll(change => change.Index <= index);
        if (members is not null)
            _members.Insert(0, (index, members));
        _hard = _hard with { Members = members?.Encode() };
    }

    /// <summary>Records the membership change in a newly appended entry, if it contains one.</summary>
    private void NoteMembers(long index, byte[] record)
    {
        if (LogRecord.Members(record) is { } members)
            _members.Add((index, members));
    }
}
