namespace Regatta.Raft.Core;

/// <summary>A node uses the newest membership in its log, committed or not (Raft dissertation, section 4.1).</summary>
public readonly record struct Membership(NodeSet Voters, NodeSet Learners)
{
    public Membership(NodeSet voters) : this(voters, NodeSet.Empty)
    {
    }

    /// <summary>
    /// Whether this value stands for "no membership", as in an ordinary log entry or on a node that has not received a membership yet.
    /// </summary>
    public bool IsEmpty => Voters.Count == 0;

    public NodeSet All => Voters.Union(Learners);

    /// <summary>
    /// Returns the reason why a direct change to <paramref name="next"/> is invalid, or null if it is valid. At most one voter can be added
    /// or removed, so that the old and new majorities always overlap.
    /// </summary>
    public string? ValidateChange(Membership next)
    {
        if (next.Voters.Count == 0)
            return "a group needs a voter";
        if (next.Voters.Intersect(next.Learners).Count > 0)
            return "a node is either a voter or a learner";
        NodeSet added = next.Voters.Except(Voters);
        if (added.Count + Voters.Except(next.Voters).Count > 1)
            return "only one voter can be added or removed at a time";
        return added.Except(Learners).Count > 0 ? "a node must be a learner before it becomes a voter" : null;
    }

    public override string ToString() => Learners.Count == 0 ? $"voters {Voters}" : $"voters {Voters}, learners {Learners}";
}
