namespace Regatta.Raft.Core;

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
/// <see cref="CommitIndex"/> and <see cref="DurableIndex"/>. Invariants: <c>Log.SnapshotIndex &lt;= CommitIndex &lt;= Log.LastIndex</c> and
/// <c>DurableIndex &lt;= Log.LastIndex</c>.
/// </remarks>
public sealed partial class RaftCore
{
    private readonly FlowControlOptions _flowControlOptions;
    private readonly List<Message> _outgoingMessages = [];
    private long _truncationCount;

    /// <param name="log">The log, all of which must be durable. The core takes ownership of it.</param>
    /// <param name="commit">The initial commit index: the last entry applied to the table's data on disk.</param>
    /// <exception cref="ArgumentOutOfRangeException">The term or the commit index is inconsistent with the log.</exception>
    public RaftCore(int id, HardState hardState, LogTermIndex log, long commit, FlowControlOptions options)
    {
        ArgumentNullException.ThrowIfNull(log);
        ArgumentOutOfRangeException.ThrowIfLessThan(hardState.Term, log.LastTerm);
        ArgumentOutOfRangeException.ThrowIfLessThan(commit, log.SnapshotIndex);
        ArgumentOutOfRangeException.ThrowIfGreaterThan(commit, log.LastIndex);
        _flowControlOptions = options;
        Id = id;
        HardState = hardState;
        LogTerms = log;
        DurableIndex = log.LastIndex;
        CommitIndex = commit;
    }

    /// <summary>Creates an independent copy for simulation. Pending outgoing messages are not copied.</summary>
    public RaftCore(RaftCore other)
    {
        ArgumentNullException.ThrowIfNull(other);
        _flowControlOptions = other._flowControlOptions;
        _truncationCount = other._truncationCount;
        _progress = [.. other._progress];
        Id = other.Id;
        HardState = other.HardState;
        LogTerms = new LogTermIndex(other.LogTerms);
        Role = other.Role;
        LeaderId = other.LeaderId;
        IsLeaderSilent = other.IsLeaderSilent;
        GrantedVotes = other.GrantedVotes;
        Transferee = other.Transferee;
        CommitIndex = other.CommitIndex;
        DurableIndex = other.DurableIndex;
        MatchIndex = other.MatchIndex;
    }

    public int Id { get; }

    public HardState HardState { get; private set; }

    public long Term => HardState.Term;

    public LogTermIndex LogTerms { get; }

    public Membership Membership => LogTerms.Membership;

    public Role Role { get; private set; } = Role.Follower;

    /// <summary>The node id of the current term's leader, or 0 if unknown.</summary>
    public int LeaderId { get; private set; }

    /// <summary>
    /// Whether this node suspects that its leader has failed, usually because the leader has been silent for the minimum election timeout.
    /// While this is true, the node can grant pre-votes to other nodes.
    /// </summary>
    public bool IsLeaderSilent { get; private set; }

    public long CommitIndex { get; private set; }

    public long DurableIndex { get; private set; }

    /// <summary>
    /// The current end of the log. Capture this when a log write begins, and pass it to <see cref="OnPersisted"/> after the sync.
    /// </summary>
    public LogEndMarker LogEnd => new(LogTerms.LastIndex, _truncationCount);

    /// <summary>
    /// A leader creates its AppendEntries messages here, so that the entries proposed since the last call are sent together.
    /// </summary>
    public void TakeMessages(List<Message> target)
    {
        ArgumentNullException.ThrowIfNull(target);
        if (Role == Role.Leader)
            Replicate();
        target.AddRange(_outgoingMessages);
        _outgoingMessages.Clear();
    }

    public void OnPersisted(LogEndMarker logEnd)
    {
        // Ignore the sync if the log was truncated in the meantime; a later write covers the replacement entries.
        if (logEnd.TruncationCount != _truncationCount || logEnd.LastIndex <= DurableIndex)
            return;
        DurableIndex = logEnd.LastIndex;
        if (Role == Role.Leader)
            AdvanceCommit();
        else if (LeaderId != 0 && MatchIndex > 0)
            SendAppendAck();
    }

    /// <param name="acceptsLeader">
    /// Pass false if the sender is a leader whose log is known to conflict with this node's committed entries. This node then neither
    /// appends nor acknowledges entries.
    /// </param>
    public ReceiveResult Receive(Message message, bool acceptsLeader = true)
    {
        ArgumentNullException.ThrowIfNull(message);
        if (message.Term > Term)
            BeginTerm(message.Term, vote: 0);
        if (message.Term == Term)
            return OnCurrentTermMessage(message, acceptsLeader);
        OnOldTermMessage(message);
        return default;
    }

    private ReceiveResult OnCurrentTermMessage(Message message, bool acceptsLeader)
    {
        switch (message.Kind)
        {
            case MessageKind.PreVote:
                OnPreVoteRequest(message);
                break;
            case MessageKind.Vote:
                OnVoteRequest(message);
                break;
            case MessageKind.PreVoteReply when message.IsGrantedOrAccepted && Role == Role.PreCandidate:
            case MessageKind.VoteReply when message.IsGrantedOrAccepted && Role == Role.Candidate:
                RecordVote(message.From);
                break;
            case MessageKind.Append or MessageKind.Snapshot when Role == Role.Leader:
                // Two leaders in one term are possible only if a disk was restored from a backup. Start a new term to force an election.
                BeginTerm(Term + 1, vote: 0);
                break;
            case MessageKind.Append:
                return OnAppend(message, acceptsLeader);
            case MessageKind.Snapshot:
                return OnSnapshot(message, acceptsLeader);
            case MessageKind.AppendReply when Role == Role.Leader:
                OnAppendReply(message);
                break;
            case MessageKind.AppendReply:
                // The sender still takes this node for the leader of this term. Tell it that we have stepped down.
                Reply(message, MessageKind.NotLeading, isGranted: false);
                break;
            case MessageKind.Campaign when Role != Role.Leader:
                BecomeCandidate();
                break;
            case MessageKind.NotLeading when LeaderId == message.From:
                BecomeFollower(leader: 0);
                break;
        }

        return default;
    }

    /// <summary>Refuses a request, which tells its sender about the new term. Ignores every other message.</summary>
    private void OnOldTermMessage(Message message)
    {
        switch (message.Kind)
        {
            case MessageKind.PreVote:
                Reply(message, MessageKind.PreVoteReply, isGranted: false);
                break;
            case MessageKind.Vote:
                Reply(message, MessageKind.VoteReply, isGranted: false);
                break;
            case MessageKind.Append or MessageKind.Snapshot:
                Reply(message, MessageKind.NewTerm, isGranted: false);
                break;
        }
    }

    /// <summary>
    /// Moves to a new term. If this node was the leader, it notifies its followers; if it was a follower, it notifies its leader. They
    /// would not learn of the new term otherwise, because an idle group exchanges no messages.
    /// </summary>
    private void BeginTerm(long term, int vote)
    {
        int oldLeader = LeaderId;
        HardState = new HardState(term, vote);
        MatchIndex = 0;
        BecomeFollower(leader: 0);
        if (oldLeader == Id)
            Broadcast(MessageKind.NewTerm);
        else if (oldLeader != 0)
            _outgoingMessages.Add(new Message(MessageKind.NewTerm, Id, oldLeader, Term));
    }

    private void BecomeFollower(int leader)
    {
        Role = Role.Follower;
        LeaderId = leader;
        IsLeaderSilent = false;
        GrantedVotes = NodeSet.Empty;
        Transferee = 0;
        _progress = [];
    }

    private void Broadcast(MessageKind kind)
    {
        foreach (int node in Membership.All.Without(Id))
            _outgoingMessages.Add(new Message(kind, Id, node, Term));
    }

    private void Reply(Message request, MessageKind kind, bool isGranted) =>
        _outgoingMessages.Add(new Message(kind, Id, request.From, Term) { IsGrantedOrAccepted = isGranted });
}
