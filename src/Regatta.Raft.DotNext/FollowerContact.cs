namespace Regatta.Raft.DotNext;

/// <summary>
/// Tracks when a follower last confirmed this node's leadership by replying in the leader's term. The recorded time is when the leader sent
/// the request, not when the reply arrived. Thread-safe.
/// </summary>
internal sealed class FollowerContact
{
    private readonly Lock _gate = new();
    private long _term;
    private long _ackedRequestSentAt;

    /// <param name="term">The leader's term, which the follower's reply has confirmed.</param>
    /// <param name="sentAt">A timestamp taken before the request was sent.</param>
    public void Record(long term, long sentAt)
    {
        lock (_gate)
        {
            if (term > _term || (term == _term && sentAt > _ackedRequestSentAt))
                (_term, _ackedRequestSentAt) = (term, sentAt);
        }
    }

    /// <summary>
    /// Returns the send time of the latest message that the follower answered in the given term. Null if there is none, or if the follower
    /// has since answered in a later term.
    /// </summary>
    public long? GetContactTimeInTerm(long term)
    {
        lock (_gate)
            return _term == term ? _ackedRequestSentAt : null;
    }
}
