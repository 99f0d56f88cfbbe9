namespace Regatta.Tables.Site;

public enum MemberState
{
    /// <summary>The node is a voter in all Raft groups.</summary>
    Member = 1,

    /// <summary>The node was added, but is not running yet or still has tables to fetch.</summary>
    Joining,

    /// <summary>The node was removed, but is still a member of some Raft groups.</summary>
    Leaving,
}

/// <summary>The membership status of one node of the site, as the reporting node sees it.</summary>
/// <param name="Address">The HOST:PORT at which the other nodes reach it.</param>
public sealed record MemberNode(long Id, string Address, MemberState State, int VoterGroupCount, int TotalGroupCount, bool IsConnected);
