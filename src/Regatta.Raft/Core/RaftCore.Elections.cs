namespace Regatta.Raft.Core;

// Elections and pre-votes (Raft dissertation, sections 3.4, 3.6.1 and 9.6).
public sealed partial class RaftCore
{
    public NodeSet GrantedVotes { get; private set; }

    /// <summary>Starts a pre-vote, and then an election if a majority agrees. Call this when the election timeout expires.</summary>
    public void Campaign()
    {
        if (Role == Role.Leader || !IsVoter)
            return;
        BecomeFollower(LeaderId);
        IsLeaderSilent = true;
        Role = Role.PreCandidate;
        RequestVotes(MessageKind.PreVote);
    }

    public void MarkLeaderSilent() => IsLeaderSilent = Role != Role.Leader;

    /// <summary>
    /// The previous membership if the latest change is still uncommitted; otherwise the current membership. Elections consult it because a
    /// removed node may have to vote or campaign until its removal is committed (Raft dissertation, section 4.2.2).
    /// </summary>
    private Membership CommittedMembership =>
        LogTerms.MembershipIndex > CommitIndex ? LogTerms.MembershipAt(LogTerms.MembershipIndex - 1) : Membership;

    private bool IsVoter => Membership.Voters.Contains(Id) || CommittedMembership.Voters.Contains(Id);

    private void BecomeCandidate()
    {
        if (!IsVoter)
            return;
        BeginTerm(Term + 1, vote: Id);
        Role = Role.Candidate;
        RequestVotes(MessageKind.Vote);
    }

    private void RequestVotes(MessageKind kind)
    {
        foreach (int node in Membership.Voters.Without(Id))
            _outgoingMessages.Add(new Message(kind, Id, node, Term) { Index = LogTerms.LastIndex, LogTerm = LogTerms.LastTerm });
        RecordVote(Id);
    }

    private void RecordVote(int voter)
    {
        GrantedVotes = GrantedVotes.With(voter);
        if (!GrantedVotes.IsMajorityOf(Membership.Voters))
            return;
        if (Role == Role.PreCandidate)
            BecomeCandidate();
        else
            BecomeLeader();
    }

    private void OnVoteRequest(Message request)
    {
        bool isGranted = (HardState.Vote == 0 || HardState.Vote == request.From) && CanVoteFor(request);
        if (isGranted)
        {
            HardState = HardState with { Vote = request.From };
            BecomeFollower(LeaderId);
        }

        Reply(request, MessageKind.VoteReply, isGranted);
    }

    private void OnPreVoteRequest(Message request)
    {
        // A pre-vote shows that the sender has stopped leading or following. If the sender was our leader, stop following it. If we are the
        // leader, probe the sender so that it follows us again.
        if (LeaderId == request.From)
            BecomeFollower(leader: 0);
        if (Role == Role.Leader)
            OnMessagesLost(request.From);

        bool hasLiveLeader = LeaderId != 0 && !IsLeaderSilent;
        Reply(request, MessageKind.PreVoteReply, isGranted: !hasLiveLeader && CanVoteFor(request));
    }

    /// <summary>
    /// The candidate's log must be at least as up to date as ours (Raft dissertation, section 3.6.1), and this node must be a member. A
    /// node that lost its disk may have forgotten a vote, so it does not count as a member until it has been removed and added again. See
    /// <see cref="EntryHeader"/>.
    /// </summary>
    private bool CanVoteFor(Message request) =>
        (Membership.All.Contains(Id) || CommittedMembership.All.Contains(Id))
            && (request.LogTerm, request.Index).CompareTo((LogTerms.LastTerm, LogTerms.LastIndex)) >= 0;

    private void BecomeLeader()
    {
        Role = Role.Leader;
        LeaderId = Id;
        IsLeaderSilent = false;
        GrantedVotes = NodeSet.Empty;
        RebuildProgress();
    }
}
