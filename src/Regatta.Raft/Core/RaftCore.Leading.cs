using System.Collections.Immutable;

namespace Regatta.Raft.Core;

// The leader's side: replication, commit, leadership transfer, membership changes (Raft dissertation, sections 3.5, 3.6.2, 3.10, 4.2).
public sealed partial class RaftCore
{
    /// <summary>Of the other members, while this node leads; ascending by id.</summary>
    private Progress[] _progress = [];

    public ReadOnlySpan<Progress> Progress => _progress;

    /// <summary>The node that is to take over the leadership; no entries are accepted meanwhile. 0: none.</summary>
    public int Successor { get; private set; }

    /// <summary>
    /// Everything that was acknowledged before a leader's term is in its log, but it knows that it is committed only when an entry of its
    /// own term is. Until then it can serve no read and change no member: the caller appends an entry when this node begins to lead.
    /// </summary>
    public bool HasCommittedInTerm => Role == Role.Leader && Log.TermAt(Commit) == Term;

    /// <summary>Appends as the leader.</summary>
    /// <returns>The entry's index; 0: this node does not lead, or hands its leadership over.</returns>
    public long Propose()
    {
        if (Role != Role.Leader || Successor != 0)
            return 0;
        Log.Append(new EntryHeader(Term));
        return Log.Last;
    }

    /// <summary>Appends a new membership as the leader. It is in force at once.</summary>
    /// <returns>Why it cannot be changed now; null: it is in the log, as the last entry.</returns>
    public string? ProposeMembership(Membership next)
    {
        if (Role != Role.Leader || Successor != 0)
            return "this node does not lead the group";
        // Section 4.1 and its correction of 2015: a change must not overtake one of an earlier term.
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
    /// Asks a follower to take over as soon as it has the whole log (section 3.10). If it does not, the caller ends the
    /// attempt with node 0.
    /// </summary>
    public void TransferLeadership(int successor)
    {
        if (Role != Role.Leader || (successor != 0 && !Membership.Voters.Without(Id).Contains(successor)))
            return;
        Successor = successor;
        AskSuccessor();
    }

    /// <summary>
    /// No majority has answered this leader for an election time-out: it stops leading, so that clients do not wait for it.
    /// </summary>
    public void StepDown()
    {
        if (Role != Role.Leader)
            return;
        Follow(leader: 0);
        TellOthers(MessageKind.NotLeading);
    }

    /// <summary>Messages to that member may have been lost, since its connection was. Sends again what it has not acknowledged.</summary>
    public void Reconnect(int node)
    {
        // It may have restarted. If it still leads, its next message tells.
        if (Leader == node)
            IsLeaderSilent = true;
        int at = IndexOf(node);
        if (at >= 0)
            _progress[at] =
                _progress[at] with { Next = _progress[at].Match + 1, State = ProgressState.Probe, Told = 0, IsFollowing = false };
    }

    /// <summary>Tells members that need a snapshot to fetch one, although they were told before: an attempt may have failed.</summary>
    /// <returns>False: none needs one.</returns>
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

    /// <summary>Keeps what is known of members that stay.</summary>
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
        // A disk that was put back to an older state may have made this node forget entries that the member has.
        reply = reply with { Index = Math.Min(reply.Index, Log.Last), Commit = Math.Min(reply.Commit, Log.Last) };
        Progress member = _progress[at] with { IsFollowing = true, IsMember = reply.IsGranted ? reply.IsMember : _progress[at].IsMember };
        _progress[at] = reply.IsGranted ? Advance(member, reply.Index) : StepBack(member, reply);
        AdvanceCommit();
        if (reply.From == Successor)
            AskSuccessor();
    }

    private static Progress Advance(Progress member, long index)
    {
        // Not news: an old reply says nothing of the messages that are on their way.
        if (index < member.Match)
            return member;
        return member.State == ProgressState.Replicate
            ? member with { Match = index, Next = Math.Max(member.Next, index + 1) }
            : member with { Match = index, Next = index + 1, State = ProgressState.Replicate };
    }

    /// <summary>
    /// Replies to messages that were sent before the last step back are old. A follower that refuses what it had acknowledged has lost
    /// entries, and gets them again.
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
    /// Commits what a majority of the voters has on disk, if it is of this term (section 3.6.2); entries before it are committed with it.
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
