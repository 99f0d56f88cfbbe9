namespace Regatta.RaftLog.Log;

// Tracks the membership changes in the log. Before the first one, a group has the members that the site was founded with.
internal sealed partial class EntryLog
{
    /// <summary>Ascending by index. The first one may be that of the snapshot.</summary>
    private readonly List<(long Index, GroupMembers Members)> _members = [];

    /// <summary>As the committed entries say; null: those that the site was founded with.</summary>
    public GroupMembers? Members
    {
        get
        {
            lock (_gate)
                return MembersAtCore(_commit);
        }
    }

    /// <summary>As <see cref="Members"/>, but of all entries: what consensus goes by.</summary>
    public GroupMembers? NewestMembers
    {
        get
        {
            lock (_gate)
                return MembersAtCore(_last);
        }
    }

    /// <summary>Gives a group its members before it has any entry. Completes when that is synced.</summary>
    public Task BeginAsync(GroupMembers members)
    {
        lock (_gate)
        {
            SetFirstMembers(0, members);
            return store.Enqueue(LogOp.Put(group, _hard));
        }
    }

    /// <summary>Queues an entry of this leader that changes the members.</summary>
    public void Propose(long term, GroupMembers members)
    {
        byte[] record = LogRecord.New(term, members);
        store.Budget.Take(record.Length);
        Append(record, null);
    }

    private GroupMembers? MembersAtCore(long index) => _members.FindLast(change => change.Index <= index).Members;

    /// <summary>The log begins after this index, or continues there.</summary>
    private void SetFirstMembers(long index, GroupMembers? members)
    {
        _members.RemoveAll(change => change.Index <= index);
        if (members is not null)
            _members.Insert(0, (index, members));
        _hard = _hard with { Members = members?.Encode() };
    }

    /// <summary>Keeps what an entry that was appended says.</summary>
    private void NoteMembers(long index, byte[] record)
    {
        if (LogRecord.Members(record) is { } members)
            _members.Add((index, members));
    }
}
