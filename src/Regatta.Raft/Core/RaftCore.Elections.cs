namespace Regatta.Raft.Core;

// Elections and pre-votes (Raft dissertation, sections 3.4, 3.6.1 and 9.6).
public sealed partial class RaftCore
{
    /// <summary>Who has granted this candidate, or pre-candidate, its vote.</summary>
    public NodeSet Votes { get; private set; }

    /// <summary>
    /// No leader was heard of for an election time-out, or an election took longer. Starts one if a majority would take part in it.
    /// </summary>
    public void Campaign()
    {
        if (Role == Role.Leader || !IsVoter)
            return;
        Follow(Leader);
        IsLeaderSilent = true;
        Role = Role.PreCandidate;
        AskForVotes(MessageKind.PreVote);
    }

    /// <summary>See <see cref="IsLeaderSilent"/>. The leader's next message ends it.</summary>
    public void MissLeader() => IsLeaderSilent = Role != Role.Leader;

    /// <summary>The membership before an uncommitted change, which may need the vote of a node that it removes (section 4.2.2).</summary>
    private Membership Former => Log.MembershipIndex > Commit ? Log.MembershipAt(Log.MembershipIndex - 1) : Membership;

    private bool IsVoter => Membership.Voters.Contains(Id) || Former.Voters.Contains(Id);

    private void Stand()
    {
        if (!IsVoter)
            return;
        BeginTerm(Term + 1, vote: Id);
        Role = Role.Candidate;
        AskForVotes(MessageKind.Vote);
    }

    private void AskForVotes(MessageKind kind)
    {
        foreach (int node in Membership.Voters.Without(Id))
            _messages.Add(new Message(kind, Id, node, Term) { Index = Log.Last, LogTerm = Log.LastTerm });
        Count(Id);
    }

    private void Count(int voter)
    {
        Votes = Votes.With(voter);
        if (!Votes.IsMajorityOf(Membership.Voters))
            return;
        if (Role == Role.PreCandidate)
            Stand();
        else
            Lead();
    }

    private void OnVote(Message request, bool isCurrent)
    {
        bool isGranted = isCurrent && (HardState.Vote == 0 || HardState.Vote == request.From) && CanVoteFor(request);
        if (isGranted)
        {
            HardState = HardState with { Vote = request.From };
            Follow(Leader);
        }

        Reply(request, MessageKind.VoteReply, isGranted);
    }

    /// <summary>
    /// The candidate's log is at least as new as this one (section 3.6.1). A node that lost its disk may have lost a vote of this term: it
    /// does not vote until the others have removed it and added it again, see <see cref="EntryHeader"/>.
    /// </summary>
    private bool CanVoteFor(Message request) =>
        (Membership.All.Contains(Id) || Former.All.Contains(Id))
            && (request.LogTerm, request.Index).CompareTo((Log.LastTerm, Log.Last)) >= 0;

    private void Lead()
    {
        Role = Role.Leader;
        Leader = Id;
        IsLeaderSilent = false;
        Votes = NodeSet.Empty;
        TrackMembers();
    }
}
