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
    public int Transferee { get; private set; }

    /// <summary>
    /// Whether this leader has committed an entry of its own term. Until then it does not know which earlier entries are committed, and
    /// must not serve reads or change members. The caller therefore appends an entry as soon as this node becomes leader.
    /// </summary>
    public bool HasCommittedInTerm => Role == Role.Leader && LogTerms.TermAt(CommitIndex) == Term;

    /// <returns>The entry's index, or 0 if this node is not the leader or is transferring its leadership.</returns>
    public long Propose()
    {
        if (Role != Role.Leader || Transferee != 0)
            return 0;
        LogTerms.Append(new EntryHeader(Term));
        return LogTerms.LastIndex;
    }

    /// <summary>The change takes effect immediately, before it is committed.</summary>
    /// <returns>Null if the change was appended as the log's last entry; otherwise the reason why it was refused.</returns>
    public string? ProposeMembership(Membership next)
    {
        if (Role != Role.Leader || Transferee != 0)
            return "this node does not lead the group";
        // Allow one change at a time, and only after a commit in this term, so that a change cannot conflict with an uncommitted one from
        // an earlier term (Raft dissertation, section 4.1, and its 2015 correction).
        if (!HasCommittedInTerm || LogTerms.MembershipIndex > CommitIndex)
            return "another change is not committed yet";
        if (Membership.ValidateChange(next) is { } error)
            return error;
        foreach (int node in next.Voters.Except(Membership.Voters))
        {
            if (!IsCaughtUp(node))
                return $"node {node} does not have the committed entries yet";
        }

        LogTerms.Append(new EntryHeader(Term, next));
        RebuildProgress();
        return null;
    }

    /// <summary>
    /// Asks a follower to take over the leadership as soon as it has the whole log (Raft dissertation, section 3.10). Pass 0 to abort the
    /// transfer.
    /// </summary>
    public void TransferLeadership(int transferee)
    {
        if (Role != Role.Leader || (transferee != 0 && !Membership.Voters.Without(Id).Contains(transferee)))
            return;
        Transferee = transferee;
        MaybeSendTimeoutNow();
    }

    /// <summary>
    /// Gives up the leadership, for example when no majority has answered for an election timeout, so that clients stop waiting for this
    /// node.
    /// </summary>
    public void StepDown()
    {
        if (Role != Role.Leader)
            return;
        BecomeFollower(leader: 0);
        Broadcast(MessageKind.NotLeading);
    }

    /// <summary>
    /// Handles a possible loss of messages to or from a node, as after a broken connection. A leader resends all unacknowledged entries.
    /// </summary>
    public void OnMessagesLost(int node)
    {
        // If the connection to our leader broke, the leader might have restarted and lost its leadership. Treat it as timed out until a
        // message shows that it still leads.
        if (LeaderId == node)
            IsLeaderSilent = true;
        int position = ProgressIndexOf(node);
        if (position >= 0)
            _progress[position] =
                _progress[position] with
                {
                    Next = _progress[position].MatchIndex + 1,
                    State = ProgressState.Probe,
                    SentCommit = 0,
                    IsFollowing = false,
                };
    }

    /// <summary>
    /// Takes back the entries from <paramref name="firstUnsent"/> on, which the caller has not sent to a follower, and holds them back
    /// until <see cref="ResumeReplication"/>. The follower still learns the commit index. Does nothing to a probe.
    /// </summary>
    public void PauseReplication(int node, long firstUnsent)
    {
        int position = ProgressIndexOf(node);
        if (position < 0 || _progress[position].State != ProgressState.Replicate)
            return;
        Progress follower = _progress[position];
        long next = Math.Max(follower.MatchIndex + 1, Math.Min(follower.Next, firstUnsent));
        _progress[position] = follower with { Next = next, SentCommit = Math.Min(follower.SentCommit, next - 1), IsPaused = true };
    }

    /// <summary>Ends a <see cref="PauseReplication"/>.</summary>
    public void ResumeReplication(int node)
    {
        int position = ProgressIndexOf(node);
        if (position >= 0)
            _progress[position] = _progress[position] with { IsPaused = false };
    }

    /// <summary>Reminds the followers that need a snapshot to fetch one, because their previous attempt may have failed.</summary>
    /// <returns>False if no follower needs a snapshot.</returns>
    public bool OfferSnapshots()
    {
        bool hasOffered = false;
        foreach (ref Progress follower in _progress.AsSpan())
        {
            if (Role != Role.Leader || follower.State != ProgressState.Snapshot)
                continue;
            follower = follower with { Next = follower.MatchIndex + 1, State = ProgressState.Probe };
            hasOffered = true;
        }

        return hasOffered;
    }

    private int ProgressIndexOf(int node) => Array.FindIndex(_progress, progress => progress.Node == node);

    private bool IsCaughtUp(int node) => ProgressIndexOf(node) is >= 0 and int position && _progress[position].MatchIndex >= CommitIndex;

    private void RebuildProgress()
    {
        List<Progress> next = [];
        foreach (int node in Membership.All.Without(Id))
        {
            int position = ProgressIndexOf(node);
            if (position >= 0)
            {
                next.Add(_progress[position]);
            }
            else
            {
                long nextIndex = LogTerms.LastIndex + 1;
                next.Add(new(node, 0, nextIndex, ProgressState.Probe, SentCommit: 0, IsFollowing: false, HasConfirmedMembership: false));
            }
        }

        _progress = [.. next];
    }

    private void Replicate()
    {
        for (int i = 0; i < _progress.Length; i++)
        {
            while (ShouldSend(_progress[i]))
                _progress[i] = SendAppend(_progress[i]);
        }
    }

    private bool ShouldSend(Progress follower) => follower.State switch
    {
        ProgressState.Probe => true,
        ProgressState.Replicate => (follower.Next <= LogTerms.LastIndex && HasInFlightCapacity(follower))
            || follower.SentCommit < Math.Min(CommitIndex, follower.Next - 1),
        _ => false,
    };

    private bool HasInFlightCapacity(Progress follower) =>
        follower.State == ProgressState.Probe
        || (!follower.IsPaused && follower.Next - follower.MatchIndex <= _flowControlOptions.MaxEntriesInFlight);

    private Progress SendAppend(Progress follower)
    {
        long prevIndex = follower.Next - 1;
        if (prevIndex < LogTerms.SnapshotIndex)
        {
            _outgoingMessages.Add(new Message(MessageKind.Snapshot, Id, follower.Node, Term)
            {
                Index = LogTerms.SnapshotIndex,
                LogTerm = LogTerms.TermAt(LogTerms.SnapshotIndex),
            });
            return follower with { State = ProgressState.Snapshot };
        }

        long last = HasInFlightCapacity(follower)
            ? Math.Min(LogTerms.LastIndex, prevIndex + _flowControlOptions.MaxEntriesPerMessage)
            : prevIndex;
        ImmutableArray<EntryHeader> entries = LogTerms.GetHeaders(follower.Next, last);
        _outgoingMessages.Add(new Message(MessageKind.Append, Id, follower.Node, Term)
        {
            Index = prevIndex,
            LogTerm = LogTerms.TermAt(prevIndex),
            CommitIndex = CommitIndex,
            Entries = entries,
        });
        Progress sent = follower with { SentCommit = Math.Min(CommitIndex, last) };
        return follower.State == ProgressState.Probe ? sent with { State = ProgressState.ProbeSent } : sent with { Next = last + 1 };
    }

    private void OnAppendReply(Message reply)
    {
        int position = ProgressIndexOf(reply.From);
        if (position < 0)
            return;
        // Clamp the indexes to our log: if this node's disk was restored from a backup, the follower can have entries that we lack.
        reply =
            reply with { Index = Math.Min(reply.Index, LogTerms.LastIndex), CommitIndex = Math.Min(reply.CommitIndex, LogTerms.LastIndex) };
        Progress follower =
            _progress[position] with
            {
                IsFollowing = true,
                HasConfirmedMembership = reply.IsGrantedOrAccepted ? reply.IsMember : _progress[position].HasConfirmedMembership,
            };
        _progress[position] = reply.IsGrantedOrAccepted ? AdvanceMatchIndex(follower, reply.Index) : Backtrack(follower, reply);
        AdvanceCommit();
        if (reply.From == Transferee)
            MaybeSendTimeoutNow();
    }

    private static Progress AdvanceMatchIndex(Progress follower, long index)
    {
        // Ignore a stale reply, which says nothing about the messages now in flight.
        if (index < follower.MatchIndex)
            return follower;
        if (follower.State == ProgressState.Replicate)
            return follower with { MatchIndex = index, Next = Math.Max(follower.Next, index + 1) };
        return follower with { MatchIndex = index, Next = index + 1, State = ProgressState.Replicate };
    }

    /// <summary>
    /// Handles a refused AppendEntries by moving the follower's next index back, unless the refusal is stale. The match index can move back
    /// too, so that a follower that has lost acknowledged entries receives them again.
    /// </summary>
    private static Progress Backtrack(Progress follower, Message refusal)
    {
        bool isCurrent = follower.State switch
        {
            ProgressState.ProbeSent => refusal.Index == follower.Next - 1,
            ProgressState.Replicate => refusal.Index > follower.MatchIndex,
            _ => false,
        };
        if (isCurrent)
        {
            return follower with
            {
                MatchIndex = Math.Min(follower.MatchIndex, refusal.CommitIndex),
                Next = refusal.CommitIndex + 1,
                State = ProgressState.Probe,
            };
        }

        return follower;
    }

    /// <summary>
    /// Advances the commit index to the last entry that a majority of the voters has on disk, provided that the entry is from the current
    /// term (Raft dissertation, section 3.6.2).
    /// </summary>
    private void AdvanceCommit()
    {
        Span<long> matchIndexes = stackalloc long[NodeSet.MaxNodeId];
        int count = 0;
        foreach (int voter in Membership.Voters)
            matchIndexes[count++] = GetMatchIndexForCommit(voter);
        matchIndexes = matchIndexes[..count];
        matchIndexes.Sort();
        long index = matchIndexes[(count - 1) / 2];
        if (index <= CommitIndex || LogTerms.TermAt(index) != Term)
            return;
        CommitIndex = index;
        if (CommitIndex >= LogTerms.MembershipIndex && !Membership.Voters.Contains(Id))
            StepDown();
    }

    private long GetMatchIndexForCommit(int voter)
    {
        if (voter == Id)
            return DurableIndex;
        Progress follower = _progress[ProgressIndexOf(voter)];
        return follower.HasConfirmedMembership ? follower.MatchIndex : 0;
    }

    private void MaybeSendTimeoutNow()
    {
        if (Transferee != 0 && ProgressIndexOf(Transferee) is >= 0 and int position && _progress[position].MatchIndex == LogTerms.LastIndex)
            _outgoingMessages.Add(new Message(MessageKind.Campaign, Id, Transferee, Term));
    }
}
