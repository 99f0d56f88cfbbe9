using System.Collections.Immutable;

namespace Regatta.Raft.Core;

// The leader's side: replication, commit, leadership transfer, membership changes (Raft dissertation, sections 3.5, 3.6.2, 3.10, 4.2).
public sealed partial class RaftCore
{
    /// <summary>The replication progress of the other members, sorted by node id. Empty unless this node leads.</summary>
    private Progress[] _progress = [];

    public ReadOnlySpan<Progress> Progress => _progress;

    /// <summary>
    /// The target of the leadership transfer in progress, or 0 if there is none. The leader accepts no proposals during a transfer.
    /// </summary>
    public int Successor { get; private set; }

    /// <summary>
    /// Whether this leader has committed an entry of its own term. Until then it does not know which earlier entries are committed, and
    /// must not serve reads or change members. The caller therefore appends an entry as soon as this node becomes leader.
    /// </summary>
    public bool HasCommittedInTerm => Role == Role.Leader && Log.TermAt(Commit) == Term;

    /// <summary>Appends a new entry to the leader's log.</summary>
    /// <returns>The entry's index, or 0 if this node is not the leader or is transferring its leadership.</returns>
    public long Propose()
    {
        if (Role != Role.Leader || Successor != 0)
            return 0;
        Log.Append(new EntryHeader(Term));
        return Log.Last;
    }

    /// <summary>Appends a membership change to the leader's log. The change takes effect immediately, before it is committed.</summary>
    /// <returns>Null if the change was appended as the log's last entry; otherwise the reason why it was refused.</returns>
    public string? ProposeMembership(Membership next)
    {
        if (Role != Role.Leader || Successor != 0)
            return "this node does not lead the group";
        // Allow one change at a time, and only after a commit in this term, so that a change cannot conflict with an uncommitted one from
        // an earlier term (Raft dissertation, section 4.1, and its 2015 correction).
        if (!HasCommittedInTerm || Log.MembershipIndex > Commit)
            return "another change is not committed yet";
        if (Membership.WhyNot(next) is { } whyNot)
            return whyNot;
        foreach (int node in next.Voters.Except(Membership.Voters))
        {
            if (!IsCaughtUp(node))
                return $"node {node} does not have the committed entries yet";
        }

        Log.Append(new EntryHeader(Term, next));
        TrackMembers();
        return null;
    }

    /// <summary>
    /// Asks a follower to take over the leadership as soon as it has the whole log (Raft dissertation, section 3.10). Pass 0 to abort the
    /// transfer.
    /// </summary>
    public void TransferLeadership(int successor)
    {
        if (Role != Role.Leader || (successor != 0 && !Membership.Voters.Without(Id).Contains(successor)))
            return;
        Successor = successor;
        AskSuccessor();
    }

    /// <summary>
    /// Gives up the leadership, for example when no majority has answered for an election timeout, so that clients stop waiting for this
    /// node.
    /// </summary>
    public void StepDown()
    {
        if (Role != Role.Leader)
            return;
        Follow(leader: 0);
        TellOthers(MessageKind.NotLeading);
    }

    /// <summary>
    /// Handles a possible loss of messages to or from a node, as after a broken connection. A leader resends all unacknowledged entries.
    /// </summary>
    public void Reconnect(int node)
    {
        // If the connection to our leader broke, the leader might have restarted and lost its leadership. Treat it as timed out until a
        // message shows that it still leads.
        if (Leader == node)
            IsLeaderSilent = true;
        int at = IndexOf(node);
        if (at >= 0)
            _progress[at] =
                _progress[at] with { Next = _progress[at].Match + 1, State = ProgressState.Probe, Told = 0, IsFollowing = false };
    }

    /// <summary>Reminds the followers that need a snapshot to fetch one, because their previous attempt may have failed.</summary>
    /// <returns>False if no follower needs a snapshot.</returns>
    public bool OfferSnapshots()
    {
        bool isAny = false;
        foreach (ref Progress to in _progress.AsSpan())
        {
            if (Role != Role.Leader || to.State != ProgressState.Snapshot)
                continue;
            to = to with { Next = to.Match + 1, State = ProgressState.Probe };
            isAny = true;
        }

        return isAny;
    }

    private int IndexOf(int node) => Array.FindIndex(_progress, progress => progress.Node == node);

    private bool IsCaughtUp(int node) => IndexOf(node) is >= 0 and int at && _progress[at].Match >= Commit;

    /// <summary>Rebuilds the progress list for the current membership, keeping the progress of existing members.</summary>
    private void TrackMembers()
    {
        List<Progress> next = [];
        foreach (int node in Membership.All.Without(Id))
            next.Add(IndexOf(node) is >= 0 and int at
                ? _progress[at]
                : new Progress(node, 0, Log.Last + 1, ProgressState.Probe, Told: 0, IsFollowing: false, IsMember: false));
        _progress = [.. next];
    }

    private void Replicate()
    {
        for (int i = 0; i < _progress.Length; i++)
        {
            while (IsDue(_progress[i]))
                _progress[i] = Send(_progress[i]);
        }
    }

    private bool IsDue(Progress to) => to.State switch
    {
        ProgressState.Probe => true,
        ProgressState.Replicate => (to.Next <= Log.Last && HasRoom(to)) || to.Told < Math.Min(Commit, to.Next - 1),
        _ => false,
    };

    private bool HasRoom(Progress to) => to.State == ProgressState.Probe || to.Next - to.Match <= _options.MaxEntriesInFlight;

    private Progress Send(Progress to)
    {
        long previous = to.Next - 1;
        if (previous < Log.Start)
        {
            _messages.Add(new Message(MessageKind.Snapshot, Id, to.Node, Term) { Index = Log.Start, LogTerm = Log.TermAt(Log.Start) });
            return to with { State = ProgressState.Snapshot };
        }

        long last = HasRoom(to) ? Math.Min(Log.Last, previous + _options.MaxEntriesPerMessage) : previous;
        ImmutableArray<EntryHeader> entries = Log.Headers(to.Next, last);
        _messages.Add(new Message(MessageKind.Append, Id, to.Node, Term)
        {
            Index = previous,
            LogTerm = Log.TermAt(previous),
            Commit = Commit,
            Entries = entries,
        });
        Progress sent = to with { Told = Math.Min(Commit, last) };
        return to.State == ProgressState.Probe ? sent with { State = ProgressState.ProbeSent } : sent with { Next = last + 1 };
    }

    private void OnAppendReply(Message reply)
    {
        int at = IndexOf(reply.From);
        if (at < 0)
            return;
        // Clamp the indexes to our log: if this node's disk was restored from a backup, the follower can have entries that we lack.
        reply = reply with { Index = Math.Min(reply.Index, Log.Last), Commit = Math.Min(reply.Commit, Log.Last) };
        Progress member = _progress[at] with { IsFollowing = true, IsMember = reply.IsGranted ? reply.IsMember : _progress[at].IsMember };
        _progress[at] = reply.IsGranted ? Advance(member, reply.Index) : StepBack(member, reply);
        AdvanceCommit();
        if (reply.From == Successor)
            AskSuccessor();
    }

    private static Progress Advance(Progress member, long index)
    {
        // Ignore a stale reply, which says nothing about the messages now in flight.
        if (index < member.Match)
            return member;
        return member.State == ProgressState.Replicate
            ? member with { Match = index, Next = Math.Max(member.Next, index + 1) }
            : member with { Match = index, Next = index + 1, State = ProgressState.Replicate };
    }

    /// <summary>
    /// Handles a refused AppendEntries by moving the follower's next index back, unless the refusal is stale. The match index can move back
    /// too, so that a follower that has lost acknowledged entries receives them again.
    /// </summary>
    private static Progress StepBack(Progress member, Message refusal)
    {
        bool isNews = member.State switch
        {
            ProgressState.ProbeSent => refusal.Index == member.Next - 1,
            ProgressState.Replicate => refusal.Index > member.Match,
            _ => false,
        };
        return isNews
            ? member with { Match = Math.Min(member.Match, refusal.Commit), Next = refusal.Commit + 1, State = ProgressState.Probe }
            : member;
    }

    /// <summary>
    /// Advances the commit index to the last entry that a majority of the voters has on disk, provided that the entry is from the current
    /// term (Raft dissertation, section 3.6.2).
    /// </summary>
    private void AdvanceCommit()
    {
        Span<long> durable = stackalloc long[NodeSet.MaxNodeId];
        int count = 0;
        foreach (int voter in Membership.Voters)
            durable[count++] = voter == Id ? Durable : _progress[IndexOf(voter)] is { IsMember: true } member ? member.Match : 0;
        durable = durable[..count];
        durable.Sort();
        long index = durable[(count - 1) / 2];
        if (index <= Commit || Log.TermAt(index) != Term)
            return;
        Commit = index;
        if (Commit >= Log.MembershipIndex && !Membership.Voters.Contains(Id))
            StepDown();
    }

    private void AskSuccessor()
    {
        if (Successor != 0 && IndexOf(Successor) is >= 0 and int at && _progress[at].Match == Log.Last)
            _messages.Add(new Message(MessageKind.Campaign, Id, Successor, Term));
    }
}
