using Regatta.Core;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation.Groups;

/// <summary>An entry of a group's log. Compared by reference.</summary>
internal sealed class LogEntry(long term, ReadOnlyMemory<byte> payload)
{
    public long Term => term;

    /// <summary>In virtual time.</summary>
    public TimeSpan Proposed { get; init; }

    /// <summary>Null in the first entry of a term.</summary>
    public TableCommand? Command { get; init; }

    public ReadOnlyMemory<byte> Payload => payload;
}

/// <summary>
/// What Raft guarantees for one group, without its messages: one log that grows while a majority is connected to a leader. Entries that
/// were under way when a leader failed are committed by the next one, or lost.
/// </summary>
/// <param name="first">The index before the first entry.</param>
internal sealed class SharedLog(Scheduler scheduler, int nodes, long first, long term)
{
    private readonly List<LogEntry> _committed = [];
    private readonly Queue<LogEntry> _uncommitted = [];
    private bool _isElecting;
    private bool _isSyncing;

    /// <summary>The nodes on which the group runs.</summary>
    public List<SimulatedGroup> Members { get; } = [];

    public SimulatedGroup? Leader { get; private set; }

    public long Term { get; private set; } = term;

    /// <summary>Null: there is none.</summary>
    public GroupStall? Stall { get; private set; }

    public long Commit => first + _committed.Count;

    public bool Works => Leader is not null && HasQuorum(Leader);

    public LogEntry this[long index] => _committed[(int)(index - first - 1)];

    public LogEntry[] After(long index) => [.. _committed.Skip((int)(index - first))];

    public void Append(LogEntry entry)
    {
        _uncommitted.Enqueue(entry);
        Sync();
    }

    /// <summary>Call this after a member has started, stopped, connected or disconnected.</summary>
    public void Review()
    {
        Members.ForEach(static member => member.Listen());
        Sync();
        if (Works || _isElecting || (Leader is null && !Members.Exists(HasQuorum)))
            return;
        _isElecting = true;
        scheduler.After(nodes == 1 || Term == 0 ? scheduler.Milliseconds(1, 20) : scheduler.Milliseconds(1000, 1500), () =>
        {
            _isElecting = false;
            if (!Works)
                ElectAnother();
        });
    }

    public void ElectAnother()
    {
        SimulatedGroup[] candidates = [.. Members.Where(member => HasQuorum(member) && (member != Leader || nodes == 1))];
        SimulatedGroup? winner = candidates.Length > 0 ? candidates[scheduler.Random.Next(candidates.Length)] : null;
        Elect(winner, scheduler.Random.Next(_uncommitted.Count + 1));
    }

    public void BeginStall(GroupStall stall, TimeSpan duration)
    {
        Stall = stall;
        scheduler.After(duration, () =>
        {
            Stall = null;
            if (stall == GroupStall.LosesEntries && Works)
                Elect(Leader, surviving: 0);
            else
                Review();
        });
    }

    public void TransferTo(SimulatedGroup successor) => Elect(successor, _uncommitted.Count);

    private bool HasQuorum(SimulatedGroup member) => Members.Count(member.Reaches) > nodes / 2;

    private void Elect(SimulatedGroup? leader, int surviving)
    {
        Leader = leader;
        if (leader is not null)
        {
            _committed.AddRange(_uncommitted.Take(surviving));
            _uncommitted.Clear();
            _committed.Add(new LogEntry(++Term, default));
        }
        Review();
    }

    private void Sync()
    {
        if (_isSyncing || _uncommitted.Count == 0 || !Works || Stall is GroupStall.CommitsLate or GroupStall.LosesEntries)
            return;
        _isSyncing = true;
        scheduler.After(scheduler.Milliseconds(0.5, 4), () =>
        {
            _isSyncing = false;
            while (Works && _uncommitted.TryDequeue(out LogEntry? entry))
                _committed.Add(entry);
            Review();
        });
    }
}
