using DotNext.Net.Cluster.Consensus.Raft;
using Regatta.Raft.Core;
using Regatta.RaftLog.Engines;

namespace Regatta.Raft.DotNext;

/// <summary>
/// One group's heartbeat within a batched message. It is a compact form of an empty AppendEntries. It omits prevLogTerm, which always
/// equals <c>Term</c> because a leader's log ends with an entry of its own term.
/// </summary>
/// <param name="Last">The index of the leader's last entry (prevLogIndex).</param>
internal readonly record struct Heartbeat(long Group, long Term, long Last, long Commit)
{
    private const int Fields = 4;

    public static byte[] Encode(IEnumerable<Heartbeat> heartbeats) => PeerMessages.Numbers(
        [.. heartbeats.SelectMany(static heartbeat => (long[])[heartbeat.Group, heartbeat.Term, heartbeat.Last, heartbeat.Commit])]);

    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public static Heartbeat[] Decode(ReadOnlyMemory<byte> message) =>
        [.. PeerMessages.DecodeRows(message, Fields)
            .Select(static row => new Heartbeat(row[0], TermBound.Checked(row[1]), row[2], row[3]))];

    public AppendRequest ToRequest() => new(Term, Last, Term, Commit, []);
}

/// <summary>A follower's answer to one group's <c>Heartbeat</c>.</summary>
/// <param name="Term">
/// The follower's term, or 0 if the group could not answer because it is busy, stopping, or not running on that node.
/// </param>
/// <param name="IsAccepted">The follower accepts the sender as leader and has the leader's last entry.</param>
internal readonly record struct HeartbeatReply(long Term, bool IsAccepted)
{
    private const int Fields = 2;

    public static HeartbeatReply Of(in AppendReply reply) => new(reply.Term, reply.Result != HeartbeatResult.Rejected);

    public static byte[] Encode(IEnumerable<HeartbeatReply> replies) =>
        PeerMessages.Numbers([.. replies.SelectMany(static reply => (long[])[reply.Term, reply.IsAccepted ? 1 : 0])]);

    /// <exception cref="InvalidDataException">The message is malformed, or does not have one reply per heartbeat.</exception>
    public static HeartbeatReply[] Decode(ReadOnlyMemory<byte> message, int count)
    {
        HeartbeatReply[] replies = [.. PeerMessages.DecodeRows(message, Fields)
            .Select(static row => new HeartbeatReply(row[0], row[1] == 1))];
        return replies.Length == count
            ? replies
            : throw new InvalidDataException($"A message between nodes answers {replies.Length} heartbeats, and there were {count}.");
    }
}
