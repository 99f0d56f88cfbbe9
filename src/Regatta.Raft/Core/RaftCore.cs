namespace Regatta.Raft.Core;

/// <summary>A node's current role in a Raft group.</summary>
public enum Role
{
    Follower = 1,

    /// <summary>The node is running a pre-vote to find out whether it could win an election. Otherwise it behaves as a follower.</summary>
    PreCandidate,
    Candidate,
    Leader,
}

/// <summary>
/// The Raft algorithm for one group on one node, as a deterministic state machine: no I/O, clock, threads or random numbers. Inputs are
/// method calls; outputs are their return values, <see cref="TakeMessages"/> and the properties. It follows Ongaro's dissertation, with
/// pre-votes, learners and single-member changes. tla/RaftCore.tla specifies the same steps. Not thread-safe.
/// </summary>
/// <remarks>
/// The caller must make <see cref="HardState"/> durable before the entries of its term, and before it sends any message. A leader may send
/// <see cref="MessageKind.Append"/> before its own copy of the entries is durable. The caller applies entries up to the lower of
/// <see cref="Commit"/> and <see cref="Durable"/>. Invariants: <c>Log.Start &lt;= Commit &lt;= Log.Last</c> and
/// <c>Durable &lt;= Log.Last</c>.
/// </remarks>
public sealed partial class RaftCore
{
    private readonly CoreOptions _options;
    private readonly List<Message> _messages = [];
    private long _truncations;

    /// <summary>Creates the core of a starting node, as a follower, from the state on its disk.</summary>
    /// <param name="log">The log, all of which must be durable. The core takes ownership of it.</param>
    /// <param name="commit">The initial commit index: the last entry applied to the table's data on disk.</param>
    /// <exception cref="ArgumentOutOfRangeException">The term or the commit index is inconsistent with the log.</exception>
    public RaftCore(int id, HardState hardState, LogIndex log, long commit, CoreOptions options)
    {
        ArgumentNullException.ThrowIfNull(log);
        ArgumentOutOfRangeException.ThrowIfLessThan(hardState.Term, log.LastTerm);
        ArgumentOutOfRangeException.ThrowIfLessThan(commit, log.Start);
        ArgumentOutOfRangeException.ThrowIfGreaterThan(commit, log.Last);
        _options = options;
        Id = id;
        HardState = hardState;
        Log = log;
        Durable = log.Last;
        Commit = commit;
    }

    /// <summary>Creates an independent copy for simulation. Pending outgoing messages are not copied.</summary>
    public RaftCore(RaftCore other)
    {
        ArgumentNullException.ThrowIfNull(other);
        _options = other._options;
        _truncations = other._truncations;
        _progress = [.. other._progress];
        Id = other.Id;
        HardState = other.HardState;
        Log = new LogIndex(other.Log);
        Role = other.Role;
        Leader = other.Leader;
        IsLeaderSilent = other.IsLeaderSilent;
        Votes = other.Votes;
        Successor = other.Successor;
        Commit = other.Commit;
        Durable = other.Durable;
        Matched = other.Matched;
    }

    public int Id { get; }

    public HardState HardState { get; private set; }

    public long Term => HardState.Term;

    public LogIndex Log { get; }

    public Membership Membership => Log.Membership;

    public Role Role { get; private set; } = Role.Follower;

    /// <summary>The node id of the current term's leader, or 0 if unknown.</summary>
    public int Leader { get; private set; }

    /// <summary>
    /// Whether this node suspects that its leader has failed, usually because the leader has been silent for the minimum election timeout.
    /// While this is true, the node can grant pre-votes to other nodes.
    /// </summary>
    public bool IsLeaderSilent { get; private set; }

    /// <summary>The commit index: entries up to here never change on any node.</summary>
    public long Commit { get; private set; }

    /// <summary>The index of the last entry that has been synced to this node's disk.</summary>
    public long Durable { get; private set; }

    /// <summary>
    /// The current end of the log. Capture this when a log write begins, and pass it to <see cref="Persisted"/> after the sync.
    /// </summary>
    public LogExtent Extent => new(Log.Last, _truncations);

    /// <summary>
    /// Moves the pending outgoing messages to the given list. A leader creates its AppendEntries messages here, so that the entries
    /// proposed since the last call are sent together.
    /// </summary>
    public void TakeMessages(List<Message> target)
    {
        ArgumentNullException.ThrowIfNull(target);
        if (Role == Role.Leader)
            Replicate();
        target.AddRange(_messages);
        _messages.Clear();
    }

    /// <summary>Tells the core that the log entries up to index <c>extent.Last</c> have been synced to disk.</summary>
    public void Persisted(LogExtent extent)
    {
        // Ignore the sync if the log was truncated in the meantime; a later write covers the replacement entries.
        if (extent.Truncations != _truncations || extent.Last <= Durable)
            return;
        Durable = extent.Last;
        if (Role == Role.Leader)
            AdvanceCommit();
        else if (Leader != 0 && Matched > 0)
            Acknowledge();
    }

    /// <summary>
    /// Processes a message from another node. The result tells the caller what to do next, such as write entries or fetch a snapshot.
    /// </summary>
    /// <param name="accepts">
    /// Pass false if the sender is a leader whose log is known to conflict with this node's committed entries. This node then neither
    /// appends nor acknowledges entries.
    /// </param>
    public Received Receive(Message message, bool accepts = true)
    {
        ArgumentNullException.ThrowIfNull(message);
        if (message.Term > Term)
            BeginTerm(message.Term, vote: 0);
        bool isCurrent = message.Term == Term;
        switch (message.Kind)
        {
            case MessageKind.PreVote:
                // A pre-vote shows that the sender has stopped leading or following. If the sender was our leader, stop following it. If we
                // are the leader, probe the sender so that it follows us again.
                if (isCurrent && Leader == message.From)
                    Follow(leader: 0);
                if (isCurrent && Role == Role.Leader)
                    Reconnect(message.From);
                Reply(message, MessageKind.PreVoteReply, isCurrent && (Leader == 0 || IsLeaderSilent) && CanVoteFor(message));
                break;
            case MessageKind.Vote:
                OnVote(message, isCurrent);
                break;
            case MessageKind.PreVoteReply when isCurrent && message.IsGranted && Role == Role.PreCandidate:
            case MessageKind.VoteReply when isCurrent && message.IsGranted && Role == Role.Candidate:
                Count(message.From);
                break;
            case MessageKind.Append or MessageKind.Snapshot when isCurrent && Role == Role.Leader:
                // Two leaders in one term are possible only if a disk was restored from a backup. Start a new term to force an election.
                BeginTerm(Term + 1, vote: 0);
                break;
            case MessageKind.Append when isCurrent:
                return OnAppend(message, accepts);
            case MessageKind.Snapshot when isCurrent:
                return OnSnapshot(message, accepts);
            case MessageKind.Append or MessageKind.Snapshot:
                // Tell a deposed leader about the new term.
                Reply(message, MessageKind.NewTerm, isGranted: false);
                break;
            case MessageKind.AppendReply when isCurrent && Role == Role.Leader:
                OnAppendReply(message);
                break;
            case MessageKind.AppendReply when isCurrent:
                // The sender still takes this node for the leader of this term. Tell it that we have stepped down.
                Reply(message, MessageKind.NotLeading, isGranted: false);
                break;
            case MessageKind.Campaign when isCurrent && Role != Role.Leader:
                Stand();
                break;
            case MessageKind.NotLeading when isCurrent && Leader == message.From:
                Follow(leader: 0);
                break;
        }

        return default;
    }

    /// <summary>
    /// Moves to a new term. If this node was the leader, it notifies its followers; if it was a follower, it notifies its leader. They
    /// would not learn of the new term otherwise, because an idle group exchanges no messages.
    /// </summary>
    private void BeginTerm(long term, int vote)
    {
        int former = Leader;
        HardState = new HardState(term, vote);
        Matched = 0;
        Follow(leader: 0);
        if (former == Id)
            TellOthers(MessageKind.NewTerm);
        else if (former != 0)
            _messages.Add(new Message(MessageKind.NewTerm, Id, former, Term));
    }

    private void Follow(int leader)
    {
        Role = Role.Follower;
        Leader = leader;
        IsLeaderSilent = false;
        Votes = NodeSet.Empty;
        Successor = 0;
        _progress = [];
    }

    private void TellOthers(MessageKind kind)
    {
        foreach (int node in Membership.All.Without(Id))
            _messages.Add(new Message(kind, Id, node, Term));
    }

    private void Reply(Message to, MessageKind kind, bool isGranted) =>
        _messages.Add(new Message(kind, Id, to.From, Term) { IsGranted = isGranted });
}
